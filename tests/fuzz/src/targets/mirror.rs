//! Fuzzes the protocol of a volume move in both directions: the sender's messages and the
//! receiver's replies.

use super::target::{Target, fingerprint};
use shoal_tree::mirror::{Limits, Pass, Receiver, Sender};
use std::fs;
use std::io::{self, Read, Write};
use std::os::unix::fs::{FileExt as _, symlink};
use std::os::unix::net::UnixStream;
use std::path::Path;

pub(super) const TARGET: Target = Target {
    name: "mirror",
    run,
    seeds,
    words: ".. ../outside host up up/canary host/canary canary dir dir/file user. trusted. security.selinux",
};

/// Reads from `.0`, and writes to `.1`.
struct Halves<R, W>(R, W);

impl<R: Read, W> Read for Halves<R, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl<R, W: Write> Write for Halves<R, W> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.1.write(data)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.1.flush()
    }
}

/// A stream that records the bytes read from it.
struct Recorder<'a>(&'a UnixStream, Vec<u8>);

impl Read for Recorder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

/// A temporary directory, in memory if possible. A complete pass of the mirror syncs its file
/// system, which must not be the machine's disk.
fn scratch() -> tempfile::TempDir {
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    dir.expect("a temporary directory")
}

/// Checks that the input changes nothing in the directory `outside`, a sibling of the destination,
/// although the destination already has links to it.
fn run(input: &[u8]) {
    let scratch = scratch();
    let [outside, root] = ["outside", "root"].map(|name| scratch.path().join(name));
    fs::create_dir(&outside).expect("a directory");
    fs::write(outside.join("canary"), "alive").expect("a file");
    fill(&root, b"old");
    symlink(&outside, root.join("host")).expect("a link");
    let watched = [scratch.path(), &outside, &outside.join("canary")];
    let before = watched.map(fingerprint);

    let limits = Limits::default();
    drop(Sender::new(root.clone()).pass(&mut Halves(input, io::sink()), Pass::Early, &limits));
    drop(Receiver::new(root).pass(&mut Halves(input, io::sink()), &limits));

    assert_eq!(watched.map(fingerprint), before, "the sender wrote outside of the root");
    shoal_tree::remove_tree(scratch.path()).expect("what was received can be removed");
}

fn fill(root: &Path, content: &[u8]) {
    fs::create_dir_all(root.join("dir")).expect("a directory");
    let file = fs::File::create(root.join("dir/file")).expect("a file");
    file.write_all_at(content, 1 << 20).expect("room");
    fs::write(root.join("same"), "same").expect("a file");
    fs::hard_link(root.join("same"), root.join("twin")).expect("a link");
    symlink("../outside", root.join("up")).expect("a link");
}

/// Returns the bytes sent in both directions during a real mirror pass.
fn seeds() -> Vec<Vec<u8>> {
    let scratch = scratch();
    let [from, to] = ["from", "to"].map(|name| scratch.path().join(name));
    fill(&from, b"new");
    fill(&to, b"old");
    fs::create_dir(from.join("host")).expect("a directory");
    fs::write(from.join("host/canary"), "dead").expect("a file");
    let (near, far) = UnixStream::pair().expect("sockets");
    let limits = Limits::default();
    let [mut sending, mut receiving] =
        [&near, &far].map(|end| Halves(Recorder(end, Vec::new()), end));
    std::thread::scope(|scope| {
        scope.spawn(|| Receiver::new(to).pass(&mut receiving, &limits).expect("a pass"));
        Sender::new(from).pass(&mut sending, Pass::Last, &limits).expect("a pass");
    });
    vec![receiving.0.1, sending.0.1]
}
