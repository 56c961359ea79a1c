import { testSeeds } from '../memory/seed-tests.ts'

testSeeds(3, 4)
