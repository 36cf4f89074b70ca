package manifest

import (
	"errors"
	"hash/maphash"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/sallyport/sallyport/internal/safefile"
)

// The directory source (Source) polls manifest files. This file decides whether one of them has changed, and reads it once its
// writer has finished.

// stamp is the result of stat(2) that shows whether a file has changed, without reading it.
type stamp struct {
	size    int64
	inode   uint64
	mtime   int64
	ctime   int64 // unlike mtime, it cannot be set back
	unknown bool  // stat failed
}

func stampOf(info fs.FileInfo, err error) stamp {
	if err != nil {
		return stamp{unknown: true}
	}
	st := stamp{size: info.Size(), mtime: info.ModTime().UnixNano()}
	st.inode, st.ctime = inodeOf(info)
	return st
}

// fileState is what the polls remember of one file.
type fileState struct {
	lastStamp      stamp     // the stamp at the last poll
	stampChangedAt time.Time // when the stamp last changed
	waitingPolls   int       // how many polls in a row found it changed but not yet read
	readStamp      stamp     // the stamp when the file was last read
	hash           uint64    // of what was read
	readError      string    // why it could not be read
}

var seed = maphash.MakeSeed()

// pollFile reads a file if it has changed and its writer seems to be done.
func (s *Source) pollFile(path string, now time.Time) {
	current := stampOf(os.Stat(path))
	if current.unknown {
		if _, err := os.Lstat(path); os.IsNotExist(err) { // it was deleted after the directory was listed
			return
		}
	}
	// The file exists, so cancel any pending deletion of its objects.
	delete(s.pendingDeletions.paths, path)
	f := s.states[path]
	if f == nil {
		f = &fileState{}
		s.states[path] = f
	}
	if current == f.readStamp && f.readError == "" {
		delete(s.waiting, path)
		return
	}
	unchanged := current == f.lastStamp
	if !unchanged {
		f.lastStamp, f.stampChangedAt = current, now
	}
	if !s.waiting[path] {
		f.waitingPolls = 0
	}
	s.waiting[path] = true
	// If the file has changed since the last poll, wait for the next one, because its writer may not be done. There are two
	// exceptions:
	//   - It has already waited for fullScanEvery polls, because it changes all the time. It is read when nobody is writing it.
	//   - Its last change is older than pollEvery. It is read at once, so that a starting gateway gets the cluster state early.
	if f.waitingPolls++; !unchanged && f.waitingPolls < fullScanEvery && now.UnixNano()-max(current.mtime, current.ctime) < int64(s.pollEvery) {
		return
	}
	text, err := readWhole(path, unchanged, now.Sub(f.stampChangedAt) >= s.writerTimeout)
	// Try again at the next poll if the file may be half written. readWhole may read an unchanged file without a lease, so check
	// that such a file has not changed during the read. Any other file was read under a lease, which keeps writers out.
	if errors.Is(err, errWriting) || unchanged && stampOf(os.Stat(path)) != current {
		return
	}
	delete(s.waiting, path)
	f.readStamp = current
	s.update(path, f, text, err)
}

// update stores the text or the read error of a file, if it differs from the last one.
func (s *Source) update(path string, f *fileState, text []byte, err error) {
	if err != nil {
		if f.readError != err.Error() {
			f.readError, s.changed = err.Error(), true
			s.unreadable(path, err)
		}
		return
	}
	hash := maphash.Bytes(seed, text)
	if _, known := s.files[path]; known && f.readError == "" && f.hash == hash {
		return
	}
	f.hash, f.readError, s.changed = hash, "", true
	s.put(path, parse(path, text, s.intern))
}

var errWriting = errors.New("another process is writing the file")

// readWhole reads a file, or returns errWriting if it may be half written. It finds that out with a read lease (fcntl(2)). The
// kernel grants one only while nobody has the file open for writing, and a writer that opens it then waits until the read is
// done.
//
// unchanged means that the file's stamp is the same as at the last poll. On a file system without leases, such a file counts as
// complete. writerTimedOut means that the stamp has been the same for writerTimeout. Such a file is always read, even if it is
// open for writing.
func readWhole(path string, unchanged, writerTimedOut bool) ([]byte, error) {
	f, err := safefile.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	err = readLease(f)
	if err != nil && !writerTimedOut && (!unchanged || errors.Is(err, syscall.EAGAIN)) { // EAGAIN: the file is open for writing
		return nil, errWriting
	}
	return safefile.ReadAll(f, path, MostFile)
}
