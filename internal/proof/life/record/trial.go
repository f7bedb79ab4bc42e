package record

// TrialEnv is the environment variable that makes a process a trial. It holds a TrialConfig as JSON.
const TrialEnv = "FOLD_LIFE_TRIAL"

// TrialConfig says which trial a process is.
type TrialConfig struct {
	Name, Process string
	// Server is the address of a server that only this process uses.
	Server string
	// Fold is the path of the fold command.
	Fold string
	// Stores is the folder of its stores, and Records that of its records.
	Stores, Records string
}

// Question names a moment at which a trial records what it sees. The judge knows the right answer.
type Question string

// The questions.
const (
	AfterSkippedPut     Question = "after Put"
	AfterSkippedWait    Question = "after WaitApplied"
	AfterSkippedSync    Question = "after Sync"
	CommitsOfABatch     Question = "as the number of commits"
	AfterDeriveFails    Question = "after the function failed"
	AfterReconcileFails Question = "after the call failed"
	AfterPurgedMarker   Question = "after the purge"
	AfterExpiry         Question = "after the eviction"
	AfterNewBucket      Question = "with the new bucket"
	AfterNewTable       Question = "with the new table"
	AfterRollout        Question = "after the rollout"
	AfterRollback       Question = "after the rollback"
	AfterReplacing      Question = "after the last node was replaced"
	AfterForgetting     Question = "after the wait"
	OnAFullDisk         Question = "on the full disk"
	OnASecondOpen       Question = "at the second Open"
	WhileWorkReturns    Question = "before the work returned"
	WhenAnotherWins     Question = "when another won"
	WhenWorkBegins      Question = "when the work began"
	WhenTheNameIsTaken  Question = "when the name was taken"
)
