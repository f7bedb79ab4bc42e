package main

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"debug/buildinfo"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
)

type object = map[string]any

// sbom returns a CycloneDX document of the modules that the linker recorded in a binary, and the standard library.
func sbom(name, version string, binary []byte) ([]byte, error) {
	info, err := buildinfo.Read(bytes.NewReader(binary))
	if err != nil {
		return nil, err
	}
	modules := []object{component("stdlib", strings.TrimPrefix(info.GoVersion, "go"))}
	for _, m := range info.Deps {
		m = cmp.Or(m.Replace, m)
		c := component(m.Path, m.Version)
		c["properties"] = []object{{"name": "go:sum", "value": m.Sum}}
		modules = append(modules, c)
	}
	settings := []object{}
	for _, s := range info.Settings {
		settings = append(settings, object{"name": "go:build:" + s.Key, "value": s.Value})
	}
	app := component(info.Main.Path, version)
	app["type"], app["name"], app["properties"] = "application", name, settings
	app["hashes"] = []object{{"alg": "SHA-256", "content": fmt.Sprintf("%x", sha256.Sum256(binary))}}
	var refs []any
	for _, m := range modules {
		refs = append(refs, m["bom-ref"])
	}
	return json.MarshalIndent(object{
		"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1, "metadata": object{"component": app},
		"components": modules, "dependencies": []object{{"ref": app["bom-ref"], "dependsOn": refs}},
	}, "", "  ")
}

func component(module, version string) object {
	purl := "pkg:golang/" + module + "@" + url.QueryEscape(version)
	return object{"type": "library", "name": module, "version": version, "purl": purl, "bom-ref": purl}
}
