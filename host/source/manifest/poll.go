package manifest

import (
	"fmt"
	"hash/maphash"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// This file has one poll of the directory source (--source dir:PATH). A poll walks the directory tree, finds the manifests that
// were added, changed or deleted, and keeps all objects while the directory cannot be read.

// folder is the state of the followed directory or of one below it.
type folder struct {
	listedStamp stamp    // the directory's stat(2) result when it was last listed
	files       []string // paths, sorted
	folders     []subfolder
	problem     cluster.Problem
}

// Every file is checked once in the time of fullScanEvery polls. The other polls cost one stat(2) for each directory: creating,
// deleting or replacing a file changes that result, the directory's stamp.
const fullScanEvery = 10

// poll scans the directory once, and sets s.changed if the objects or problems have changed, so that a new Snapshot is needed.
func (s *Source) poll(now time.Time) {
	if s.began.IsZero() {
		s.began = now
	}
	w, err := newWalk(s.dir)
	if err != nil {
		s.markUnreadable(err)
		return
	}
	if s.notified = s.notifier.take(); s.root == nil || w.root != s.realDir {
		s.notified = nil
	}
	if w.root != s.realDir { // a link was switched, and the old directories may stay
		for dir := range s.folders {
			s.notifier.unwatch(dir)
		}
		if _, err := os.Readlink(s.dir); err == nil { // only the parent is notified of the next switch
			s.notifier.watch(filepath.Dir(s.dir))
		}
	}
	if !s.readyToScan(w.root) {
		return
	}
	s.polls++
	s.pendingDeletions.foundInThisPoll = false
	full := s.polls%fullScanEvery == 0
	if s.notifier != nil { // polls are left out, so the time decides
		if full = !now.Before(s.nextFullScan); full {
			s.nextFullScan = time.Now().Add(reconcile.UntilNext(fullScanEvery * s.pollEvery))
		}
	}
	if err := s.scan(w, s.dir, w.root, full, now); err != nil {
		s.markUnreadable(err)
		return
	}
	s.deleteMissing()
	// The first Snapshot waits for the files that have changed and are not read yet (s.waiting), but at most for writerTimeout.
	if !s.ready && (len(s.waiting) == 0 || now.Sub(s.began) >= s.writerTimeout) {
		s.ready, s.changed = true, true
	}
}

// readyToScan reports whether the directory can be scanned now. After it was missing or replaced, somebody may still be copying
// files into it, and a scan would take the rest for deleted. So it is ready only once its files have stopped changing. realDir is
// its path without links.
func (s *Source) readyToScan(realDir string) bool {
	info, err := os.Stat(s.dir)
	switch {
	case err != nil:
	case !info.IsDir():
		err = fmt.Errorf("%s is not a directory", s.dir)
	case s.root != nil && !os.SameFile(info, s.root):
		// The path leads to another directory than before. If a symbolic link was switched to a directory with manifests, that
		// one counts as complete at once. Any other replacement may still be filling up.
		if realDir != s.realDir && hasManifests(s.dir) {
			s.root = info
		} else {
			err = fmt.Errorf("%s was replaced", s.dir)
		}
	}
	s.realDir = realDir
	if err != nil {
		s.markUnreadable(err)
		return false
	}
	if s.root != nil {
		return true
	}
	// s.root, the directory's stat(2) result, is nil at the first poll, and after the directory was unreadable. Only in the
	// second case does s.folders have an entry for it.
	if top := s.folders[s.dir]; top != nil {
		if !s.isCompleteAgain() {
			return false
		}
		top.problem, s.changed = cluster.Problem{}, true
		s.unreadableAtStart.Store(nil)
		s.log.Info("the directory can be read again", "dir", s.dir, "files", len(s.files))
	}
	s.root = info
	return true
}

func hasManifests(dir string) bool {
	files, _, err := list(dir)
	return err == nil && len(files) > 0
}

// markUnreadable records that the directory cannot be read. All its objects stay in effect.
func (s *Source) markUnreadable(err error) {
	s.root, s.refillHash = nil, 0
	top := s.folder(s.dir)
	if top.problem != (cluster.Problem{}) {
		return
	}
	if !s.ready {
		// There is no Snapshot yet that could carry the Problem.
		s.unreadableAtStart.Store(new(cluster.DirectoryUnreadable.On(cluster.Object{Name: s.dir}, fmt.Sprintf(
			"the directory cannot be read (%v): create it, or correct --source", err)).In(s.dir, 0)))
	}
	s.log.Error("the directory cannot be read, its last valid content stays in effect", "dir", s.dir, "files", len(s.files), "error", err)
	top.problem = cluster.DirectoryUnreadable.On(cluster.Object{Name: s.dir}, fmt.Sprintf(
		"the directory cannot be read (%v): restore it; its last valid content (%d files) stays in effect", err,
		len(s.files))).In(s.dir, 0)
	s.changed = true
}

// isCompleteAgain reports whether a directory that has come back is complete: two polls in a row found the same files in it. An
// empty directory does not count if it had files before.
func (s *Source) isCompleteAgain() bool {
	files, _, err := list(s.dir)
	if err != nil || len(files) == 0 && len(s.files) > 0 {
		s.refillHash = 0
		return false
	}
	var h maphash.Hash
	h.SetSeed(seed)
	for _, f := range files {
		maphash.WriteComparable(&h, f)
		maphash.WriteComparable(&h, stampOf(os.Stat(f)))
	}
	before := s.refillHash
	s.refillHash = h.Sum64()
	return s.refillHash == before
}

// scan checks a directory and everything below it. If full is true, it checks every file, even if the directory's stamp is
// unchanged. It returns an error only if dir itself cannot be read.
func (s *Source) scan(w walk, dir, realDir string, full bool, now time.Time) error {
	f := s.folder(dir)
	// Take the stamp before the listing: a change in between is then seen twice rather than missed.
	at := stampOf(os.Stat(dir))
	changed := full || at != f.listedStamp
	if changed {
		s.notifier.watch(dir)
		entries, err := os.ReadDir(dir)
		if dir != s.dir {
			if os.IsNotExist(err) { // the next poll sees the deletion in the parent directory
				return nil
			}
			s.setFolderError(dir, f, err)
		}
		if err != nil {
			return err
		}
		f.listedStamp = at
		s.updateEntries(dir, f, entries)
	}
	for _, sub := range f.folders {
		switch target, err := w.enter(realDir, sub); {
		case err != nil:
			dead := s.folder(sub.path)
			dead.listedStamp = stamp{}
			s.setProblem(dead, deadLink(sub.path, err))
		case target == "": // the walk has been there already, or the link leads upwards
			s.dropFolder(sub.path)
		default:
			_ = s.scan(w, sub.path, target, full, now) // the subdirectory's Problem reports the error
		}
	}
	for _, path := range f.files {
		isNew := s.states[path] == nil || s.pendingDeletions.paths[path]
		if full || s.waiting[path] || s.notified[path] || (changed && (isNew || s.notified == nil)) {
			s.pollFile(path, now)
		}
	}
	return nil
}

// folder returns the state of a directory, which is empty at first.
func (s *Source) folder(dir string) *folder {
	if s.folders[dir] == nil {
		s.folders[dir] = &folder{}
	}
	return s.folders[dir]
}

// setFolderError sets the directory's Problem, or clears it if err is nil.
func (s *Source) setFolderError(dir string, f *folder, err error) {
	var p cluster.Problem
	if err != nil {
		p = cluster.DirectoryUnreadable.On(cluster.Object{Name: dir},
			fmt.Sprintf("%v: make the directory readable; its last valid content stays in effect", err)).In(dir, 0)
	}
	s.setProblem(f, p)
}

func (s *Source) setProblem(f *folder, p cluster.Problem) {
	if p != f.problem {
		f.problem, s.changed = p, true
	}
}

// updateEntries stores a directory's new listing, and marks the files that are gone as missing.
func (s *Source) updateEntries(dir string, f *folder, entries []fs.DirEntry) {
	before := *f
	f.files, f.folders = classify(dir, entries)
	for _, path := range before.files {
		if _, is := slices.BinarySearch(f.files, path); !is {
			s.pendingDeletions.add(path, s.polls)
		}
	}
	for _, sub := range before.folders {
		if _, is := slices.BinarySearchFunc(f.folders, sub, func(a, b subfolder) int { return strings.Compare(a.path, b.path) }); !is {
			s.dropFolder(sub.path)
		}
	}
}

// dropFolder forgets a directory that is gone, and marks its files as missing.
func (s *Source) dropFolder(dir string) {
	f := s.folders[dir]
	if f == nil {
		return
	}
	for _, path := range f.files {
		s.pendingDeletions.add(path, s.polls)
	}
	for _, sub := range f.folders {
		s.dropFolder(sub.path)
	}
	s.changed = s.changed || f.problem != (cluster.Problem{})
	delete(s.folders, dir)
	s.notifier.unwatch(dir)
}

// deletions are the files that are gone, but whose objects are still in effect. If the whole directory vanishes, its objects must
// stay. But `rm -r` deletes the files first, which looks like ordinary deletions. So files count as deleted only once a poll
// finds no further ones gone.
type deletions struct {
	paths           map[string]bool
	firstPoll       int  // the poll that found the first of them
	foundInThisPoll bool // the current poll found some
}

func (d *deletions) add(path string, poll int) {
	if len(d.paths) == 0 {
		d.firstPoll = poll
	}
	d.paths[path], d.foundInThisPoll = true, true
}

// deleteMissing removes the objects of the missing files. It waits at most fullScanEvery polls for the deletions to
// stop: with constant pod churn they never do.
func (s *Source) deleteMissing() {
	if s.pendingDeletions.foundInThisPoll && s.polls-s.pendingDeletions.firstPoll < fullScanEvery {
		return
	}
	for path := range s.pendingDeletions.paths {
		if _, was := s.files[path]; was {
			s.remove(path)
			s.changed = true
		}
		delete(s.states, path)
		delete(s.waiting, path)
	}
	clear(s.pendingDeletions.paths)
}
