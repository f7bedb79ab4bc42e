// Package layouts runs one scenario in each supported layout of servers, as a user's program would.
// It checks the table "What works where" of docs/reference/servers.md, and the costs in testdata/costs.txt.
//
// To add a step, write a function and list it in steps. To add a layout or a kind of node, list it in layouts.
//
// The servers are real, with the files of deploy/nats. Some layouts run again on the oldest server, or on a bucket with
// a max age of 20 s.
//
//	make layouts
//	make layouts ONLY=mirror/wait    # a layout and a step, as for go test -run
//	make layouts ONLY=maintenance    # about 2 min
//	make layouts FLAGS=-update       # record the costs that have changed
//
// Each step must have the outcome that the manual's table gives. No outcome may be unknown, no link may close, and
// the nodes of a healthy layout may log no warning.
//
// costs.txt has each step's requests, its round trips, and the messages and bytes that it stores. Review its diff
// like code. A timer can add a request to any one try, so a step is repeated until it has the recorded cost, and
// fails if no try has. A count that varies is recorded as the range of the cheaper half of the tries, so record on a
// machine that is not busy.
//
// TestMaintenance puts a hub of three servers through five step-downs, a rolling restart in lame duck mode and a kill
// of the stream leader. The second tier runs only one step-down. Meanwhile, clients at the hub, on a leaf, at a
// mirror and in another account call each verb on rows of their own, also under a fence. It then puts one server
// behind a relay through five resets, a restart and a kill, while 100 further calls arrive each second. The second
// tier runs only a short restart. The test prints the stored, unknown and failed calls. It fails if a conditional
// write ends unknown or failed, if a row has more or fewer messages than its calls explain, or if the mirror does not
// catch up.
package layouts
