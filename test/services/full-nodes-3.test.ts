import { testSeeds } from '../memory/seed-tests.ts'

testSeeds(5, 6)
