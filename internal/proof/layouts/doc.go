// Package layouts runs one scenario in each supported layout of servers, as a user's program would.
// It checks the table "What works where" of docs/reference/servers.md, and the costs in testdata/costs.txt.
//
// To add a step, write a function and list it in steps. To add a layout or a kind of node, list it in layouts.
package layouts
