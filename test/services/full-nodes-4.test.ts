import { testSeeds } from '../memory/seed-tests.ts'

testSeeds(7, 8)
