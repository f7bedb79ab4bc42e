package foldgen

import (
	"fmt"

	"github.com/dave/jennifer/jen"
)

// packageComment adds lines to the package comment of out, a file in the package of f.
//
// go doc joins the comments of a package's files. Each file describes only the buckets or streams that it declares,
// so that its text does not depend on which other files are generated with it.
//
// The package of the messages gets no comment, since that could displace the summary that its owner wrote.
func packageComment(out *jen.File, f *file, lines []string) {
	if f.samePackage {
		return
	}

	for _, line := range lines {
		out.PackageComment("// " + line)
	}
}

// bucketDoc returns the part of a package comment about a bucket. variable is the name of its schema.
func bucketDoc(bucket, variable string, tables []*table) []string {
	pkg := tables[0].file.packageName
	lines := []string{
		fmt.Sprintf("Package %s has tables of bucket %q. Open them with [%s]:", pkg, bucket, variable),
		"",
		fmt.Sprintf("\tdb, err := fold.Open(ctx, nc, dir, %s.%s)", pkg, variable),
		"",
		"The tables are:",
	}

	for _, t := range tables {
		lines = append(lines,
			fmt.Sprintf("  - db.Tables.%[1]s, with the methods of [%[1]sTable] and [%[1]sWriter]", t.GoName))
	}
	return append(lines, "")
}

// streamDoc returns the part of a package comment about a stream of f, and the tables that f projects from it.
func streamDoc(f *file, s *stream) (lines []string) {
	pkg := f.packageName
	if s.declared {
		lines = append(lines,
			fmt.Sprintf("Package %s has stream %q. Open it with [New%sStream].", pkg, s.Name, s.GoName), "")
	}
	if len(s.tables) == 0 {
		return lines
	}

	intro := fmt.Sprintf("Package %s has tables that are computed from stream %q. Open them", pkg, s.Name)
	if s.declared {
		intro = "Open the tables that are computed from it"
	}
	lines = append(lines,
		fmt.Sprintf("%s with [Project%s]:", intro, s.GoName),
		"",
		fmt.Sprintf("\tp, err := fold.OpenProjection(ctx, stream, dir, %s.Project%s, apply)", pkg, s.GoName),
		"",
		"The tables are:")

	for _, t := range s.tables {
		lines = append(lines, fmt.Sprintf("  - p.Tables.%[1]s, with the methods of [%[1]sTable]", t.GoName))
	}
	return append(lines, "")
}
