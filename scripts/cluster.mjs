// The documented name of the launcher.
import './cluster-commands.ts'
