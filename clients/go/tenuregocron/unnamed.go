package tenuregocron

import (
	"errors"
	"regexp"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
)

// ErrUnnamed is the reason why a [Locker] refuses every run of a job that has no name.
var ErrUnnamed = errors.New("tenuregocron: the job has no name, so it would share its lock with other jobs: add gocron.WithName")

// generatedName matches a function of the package main, a closure and a method value.
var generatedName = regexp.MustCompile(`^main\.\S+$|\.func\d+(\.\d+)*$|\..+-fm$`)

var modules = sync.OnceValue(func() []*debug.Module {
	if info, ok := debug.ReadBuildInfo(); ok {
		return append(slices.Clone(info.Deps), &info.Main)
	}
	return nil
})

// isUnnamed reports whether job is the name of a function, which gocron gives to a job without a name.
// A locker sees nothing else of a job.
func isUnnamed(job string) bool {
	return generatedName.MatchString(job) || slices.ContainsFunc(modules(), func(module *debug.Module) bool {
		rest, ok := strings.CutPrefix(job, module.Path)
		inRoot := strings.HasPrefix(rest, ".") && strings.Contains(module.Path, "/")
		inFolder := strings.HasPrefix(rest, "/") && strings.Contains(rest, ".")
		return ok && module.Path != "" && (inRoot || inFolder)
	})
}
