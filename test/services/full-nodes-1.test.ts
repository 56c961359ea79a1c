import { testSeeds } from '../memory/seed-tests.ts'

testSeeds(1, 2)
