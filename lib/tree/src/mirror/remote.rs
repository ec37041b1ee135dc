//! Copy passes over a stream. Each pass takes two round trips.
//!
//! 1. The sender identifies the last pass that it completed. If the receiver's last pass was a
//!    different one, the receiver replies with a listing of its tree, as steps without content, so
//!    that the sender knows what the destination contains. The two also negotiate the hash function
//!    here.
//! 2. The sender sends its steps. The receiver reads back every chunk of a changed file, whether or
//!    not it was sent, and compares it with the sender's digest. It then syncs and confirms.

use super::files::{self, DEPTH_MAX, invalid};
use super::known::{self, Directory, Known, Space};
use super::pass::{Limits, Pass, Summary};
use super::reader;
use super::step::{HashFunction, Step};
use super::wire::{Stream, Wire};
use super::writer::Writer;
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};
use shoal_model::codec::Added;
use std::io;
use std::path::PathBuf;

type PassId = [u8; 16];

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Begin {
    pub(super) pass: Pass,
    pub(super) id: PassId,
    pub(super) previous: Option<PassId>,
    /// The sender understands [`Answer::Blake3`].
    #[serde(default, with = "Added::<10, 600>")]
    pub(super) knows_blake3: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Answer {
    /// The destination is as the previous pass left it.
    Unchanged,
    /// A listing of the destination follows, as steps.
    Listing,
    /// The pass is verified and on the disk.
    Synced,
    /// The digests of this pass are made with BLAKE3. `Unchanged` or `Listing` follows.
    Blake3,
}

/// The source side. Reuse it between passes, even over different streams: it remembers which files
/// need not be read again.
#[derive(Debug)]
pub struct Sender {
    root: PathBuf,
    previous: Option<(PassId, Directory)>,
}

/// The destination side. Reuse it between passes, or the next pass reads all files on both sides.
#[derive(Debug)]
pub struct Receiver {
    root: PathBuf,
    previous: Option<PassId>,
}

impl Sender {
    /// Creates a sender for the directory `root`, whose path is trusted.
    pub fn new(root: PathBuf) -> Self {
        Self { root, previous: None }
    }

    /// Runs one pass, and returns once the receiver has verified and synced it. `limits` don't
    /// interrupt a call that is blocked on the stream.
    pub fn pass(
        &mut self,
        stream: &mut dyn Stream,
        pass: Pass,
        limits: &Limits,
    ) -> io::Result<Summary> {
        let random = generate::<PassId>(&SystemRandom::new());
        let id = random.map_err(|_| io::Error::other("failed to get random numbers"))?.expose();
        let (previous, known) = self.previous.take().unzip();
        let mut wire = Wire::new(stream, true);
        wire.send(&Begin { pass, id, previous, knows_blake3: true }, &[])?;
        wire.flush()?;
        let mut answer: Answer = wire.receive()?;
        if answer == Answer::Blake3 {
            wire.hash = HashFunction::Blake3;
            answer = wire.receive()?;
        }
        let known = match (answer, known) {
            (Answer::Unchanged, Some(known)) => known,
            (Answer::Listing, _) => read_listing(&mut wire, &mut Space::new(), 0, limits)?,
            _ => return Err(invalid("the receiver's response does not match the request")),
        };
        let (known, summary) = reader::read(&self.root, known, &mut wire, pass, limits)?;
        wire.flush()?;
        if wire.receive::<Answer>()? != Answer::Synced {
            return Err(invalid("the receiver's response does not match the request"));
        }
        self.previous = Some((id, known));
        Ok(summary)
    }
}

impl Receiver {
    /// `root` must be an existing directory with a trusted path. Its content is reused where it
    /// equals the source's.
    pub fn new(root: PathBuf) -> Self {
        Self { root, previous: None }
    }

    /// Receives one pass, and returns once that is verified and synced. After an error, close the
    /// stream.
    pub fn pass(&mut self, stream: &mut dyn Stream, limits: &Limits) -> io::Result<Pass> {
        let mut wire = Wire::new(stream, false);
        let begin: Begin = wire.receive()?;
        if begin.knows_blake3 {
            wire.send(&Answer::Blake3, &[])?;
            wire.hash = HashFunction::Blake3;
        }
        if self.previous.take().is_some_and(|own| begin.previous == Some(own)) {
            wire.send(&Answer::Unchanged, &[])?;
        } else {
            wire.send(&Answer::Listing, &[])?;
            reader::read(&self.root, Directory::new(), &mut wire, Pass::Last, limits)?;
        }
        wire.flush()?;
        let mut writer = Writer::new(&self.root, true, limits)?;
        let mut data = Vec::new();
        while !writer.is_complete() {
            let step = wire.receive_step(&mut data)?;
            writer
                .step(step, &data, wire.hash)
                .map_err(|err| files::about(&writer.path(), &err))?;
        }
        self.previous = Some(begin.id);
        wire.send(&Answer::Synced, &[])?;
        wire.flush()?;
        Ok(begin.pass)
    }
}

/// Reads the receiver's listing up to the end of a directory. A false listing can only corrupt the
/// receiver's own copy.
fn read_listing(
    wire: &mut Wire<'_>,
    space: &mut Space,
    depth: usize,
    limits: &Limits,
) -> io::Result<Directory> {
    let mut directory = Directory::new();
    let mut file = None;
    let mut pieces = Vec::new();
    loop {
        limits.check()?;
        match wire.receive()? {
            Step::Enter(name) if depth < DEPTH_MAX => {
                files::check_name(&name)?;
                let has_space = space.take_name(&name);
                let inner = read_listing(wire, space, depth + 1, limits)?;
                directory.extend(has_space.then_some((name, Known::Directory(inner))));
            }
            Step::Leave(_) => return Ok(directory),
            Step::Open { name, .. } => file = space.take_name(&name).then_some(name),
            Step::Piece { digest, is_sent: false, .. } => {
                pieces.extend(space.take_pieces(1).then_some(digest));
            }
            Step::Close { .. } => {
                let pieces = known::sorted(std::mem::take(&mut pieces));
                directory
                    .extend(file.take().map(|name| (name, Known::File { stamp: None, pieces })));
            }
            Step::Link { .. } | Step::Special { .. } => {}
            Step::Enter(_) | Step::Keep(_) | Step::Piece { .. } => {
                return Err(invalid("the receiver's list of its files is not valid"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check(
            "mirror",
            &[message::<Begin>("Begin"), message::<Answer>("Answer"), message::<Step>("Step")],
        );
    }
}
