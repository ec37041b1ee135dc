//! BuildKit's protocol for transferring a directory: the sender lists its files, and the receiver
//! requests their contents by index in that list. All functions here block. Received data only goes
//! to a [`Sink`], never to a path.

use crate::decode::decode;
use crate::grpc::{CHUNK_BYTES, Incoming, Outgoing, Result, Status};
use crate::proto::files::{Packet, PacketType, Stat, Xattr};
use bytes::{Buf as _, Bytes};
use prost::Message as _;
use shoal_tree::{Entry, Kind, Packer, PathBudget, Root, Sink, join, path_of};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, BufRead, BufReader, Read};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// The size limit of the sender's file list, which is kept in memory. It allows about a million
/// files.
const LIST_BYTES_MAX: usize = 128 << 20;
/// Maximum number of files that are requested ahead. The sender accepts 128 requests without
/// blocking.
const AHEAD_FILES_MAX: usize = 100;
const AHEAD_BYTES_MAX: u64 = 4 << 20;

/// The bits of Go's `FileMode`.
const KINDS: [(Kind, u32); 5] = [
    (Kind::Directory, 1 << 31),
    (Kind::Symlink, 1 << 27),
    (Kind::CharDevice, 1 << 26 | 1 << 21),
    (Kind::BlockDevice, 1 << 26),
    (Kind::Fifo, 1 << 25),
];
const SPECIAL_MODES: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
const NANOS: i64 = 1_000_000_000;

/// A call whose messages are `Packet`s, for use on a blocking thread.
pub struct Packets {
    pub call: (Outgoing, Incoming),
    pub runtime: Handle,
    pub cancel: CancellationToken,
}

impl Packets {
    fn send(&mut self, kind: PacketType, rest: Packet) -> Result<()> {
        let (output, input) = &mut self.call;
        wait(&self.runtime, &self.cancel, async {
            match output.send(Packet { kind: kind.into(), ..rest }).await {
                Err(closed) => input.end().await.and(Err(closed)),
                sent => sent,
            }
        })
    }

    fn next(&mut self) -> Result<Packet> {
        let packet: Packet = wait(&self.runtime, &self.cancel, self.call.1.one())?;
        if packet.kind() == PacketType::PacketErr {
            Err(Status::invalid(String::from_utf8_lossy(&packet.data)))
        } else {
            Ok(packet)
        }
    }

    fn finish(mut self) -> Result<()> {
        self.send(PacketType::PacketFin, Packet::default())?;
        let (output, mut input) = self.call;
        drop(output);
        wait(&self.runtime, &self.cancel, input.end())
    }
}

fn wait<T>(
    runtime: &Handle,
    cancel: &CancellationToken,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    runtime.block_on(cancel.run_until_cancelled(work)).unwrap_or_else(|| Err(Status::cancelled()))
}

/// Passes the sender's files to `sink` in order, and returns the total size of their contents.
pub fn receive(mut packets: Packets, sink: &mut Sink<'_>) -> io::Result<u64> {
    let mut list = Vec::new();
    let mut list_bytes = 0;
    while let Some(stat) = packets.next()?.stat {
        list_bytes += stat.len() + 2 * size_of::<Bytes>();
        if list_bytes > LIST_BYTES_MAX {
            return Err(io::Error::other("the context has too many files: use a .dockerignore"));
        }
        list.push(Bytes::copy_from_slice(&stat));
    }
    let mut entries = list.into_iter().map(entry).zip(0..).peekable();
    let mut contents = Contents { packets, asked: BTreeMap::new() };
    let mut ahead = VecDeque::new();
    let mut ahead_bytes = 0_u64;
    let mut total = 0_u64;
    loop {
        while let Some((next, id)) = entries.next_if(|(next, _)| {
            let size = next.as_ref().map_or(0, |next| next.size);
            ahead.is_empty()
                || (ahead.len() < AHEAD_FILES_MAX
                    && ahead_bytes.saturating_add(size) <= AHEAD_BYTES_MAX)
        }) {
            let next = next?;
            if next.size > 0 {
                contents.packets.send(PacketType::PacketReq, Packet { id, ..Packet::default() })?;
                contents
                    .asked
                    .insert(id, RequestedFile { space: next.size, ..RequestedFile::default() });
            }
            ahead_bytes += next.size;
            ahead.push_back((next, id));
        }
        let Some((entry, id)) = ahead.pop_front() else { break };
        (ahead_bytes, total) = (ahead_bytes - entry.size, total.saturating_add(entry.size));
        let name = String::from_utf8_lossy(&entry.path).into_owned();
        let capacity = entry.size.min(CHUNK_BYTES as u64) as usize;
        let content = Content { all: &mut contents, id, name };
        sink(entry, &mut BufReader::with_capacity(capacity, content))?;
        contents.asked.remove(&id);
    }
    contents.packets.finish()?;
    Ok(total)
}

/// Reassembles file contents, because the sender interleaves the requested files.
struct Contents {
    packets: Packets,
    asked: BTreeMap<u32, RequestedFile>,
}

#[derive(Default)]
struct RequestedFile {
    waiting: bytes::BytesMut,
    /// Bytes that are still to come. If the file has grown since it was listed, the extra bytes are
    /// left out.
    space: u64,
    ended: bool,
}

struct Content<'a> {
    all: &'a mut Contents,
    id: u32,
    name: String,
}

impl Read for Content<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(own) = self.all.asked.get_mut(&self.id) {
            if !own.waiting.is_empty() || own.space == 0 {
                let count = own.waiting.len().min(buffer.len());
                own.waiting.copy_to_slice(&mut buffer[..count]);
                return Ok(count);
            }
            if own.ended {
                let name = &self.name;
                return Err(io::Error::other(format!(
                    "the client can't read `{name}`, or the file shrank"
                )));
            }
            let packet = self.all.packets.next()?;
            if let Some(file) = self.all.asked.get_mut(&packet.id)
                && packet.kind() == PacketType::PacketData
            {
                let data = packet.data;
                let count = file.space.min(data.len() as u64);
                file.waiting.extend_from_slice(&data[..count as usize]);
                (file.space, file.ended) = (file.space - count, data.is_empty());
            }
        }
        Ok(0)
    }
}

/// Directory roots, each with the name of its directory in the output, sorted. The name may be
/// empty if there is only one root.
pub type Trees = Vec<(String, Root)>;

/// Passes all files of `trees` to `sink`.
pub fn pack(trees: &Trees, sink: &mut Sink<'_>) -> io::Result<()> {
    for (name, root) in trees {
        let mut packer = Packer::new(&mut *sink);
        root.top()?.walk(&mut |path, node| {
            let path = join(name.as_bytes(), path);
            if path.is_empty() { Ok(true) } else { packer.add(&path, node).map(|()| true) }
        })?;
    }
    Ok(())
}

/// Sends the files that the receiver requests, and returns the total size of their contents.
pub fn send(mut packets: Packets, trees: &Trees) -> io::Result<u64> {
    let mut paths = Vec::new();
    let mut budget = PathBudget::default();
    let mut list = |entry: Entry, _: &mut dyn BufRead| {
        budget.spend(&entry.path)?;
        packets.send(PacketType::PacketStat, listing(&entry))?;
        paths.push(entry.path);
        Ok(())
    };
    pack(trees, &mut list)?;
    packets.send(PacketType::PacketStat, Packet::default())?;
    let (mut buffer, mut total) = (vec![0; CHUNK_BYTES], 0_u64);
    loop {
        let packet = packets.next()?;
        if packet.kind() == PacketType::PacketFin {
            packets.finish()?;
            return Ok(total);
        }
        let id = packet.id;
        let place = paths.get(id as usize).and_then(|path| {
            trees
                .iter()
                .find_map(|(name, root)| Some((root, path_of(path).strip_prefix(name).ok()?)))
        });
        let (root, path) = place.ok_or_else(|| Status::invalid("invalid file id"))?;
        let mut file = root.node(path)?.open()?;
        loop {
            let count = file.read(&mut buffer)?;
            let data = Bytes::copy_from_slice(&buffer[..count]);
            packets.send(PacketType::PacketData, Packet { id, data, ..Packet::default() })?;
            total += count as u64;
            if count == 0 {
                break;
            }
        }
    }
}

/// Reads an encoded [`Stat`].
fn entry(stat: Bytes) -> Result<Entry> {
    let Stat { path, mode, size, mod_time, link_name, dev_major, dev_minor, xattrs, .. } =
        decode(stat)?;
    let plain = if link_name.is_empty() { Kind::File } else { Kind::HardLink };
    let kind = KINDS.iter().find(|(_, bits)| mode & bits == *bits).map_or(plain, |(kind, _)| *kind);
    let special = SPECIAL_MODES.iter().filter(|(_, go)| mode & go != 0).map(|(unix, _)| unix);
    Ok(Entry {
        link: link_name,
        mtime: (mod_time.div_euclid(NANOS), mod_time.rem_euclid(NANOS) as u32),
        size: if kind == Kind::File { size } else { 0 },
        device: (dev_major, dev_minor),
        xattrs: xattrs.into_iter().map(|Xattr { name, value }| (name, value)).collect(),
        ..Entry::new(path, kind, special.sum::<u32>() | (mode & 0o777))
    })
}

fn listing(entry: &Entry) -> Packet {
    Packet { stat: Some(stat(entry).encode_to_vec().into()), ..Packet::default() }
}

/// Converts an entry to a `Stat`, with the mode bits of Go's `FileMode`.
pub fn stat(entry: &Entry) -> Stat {
    let kind = KINDS.iter().find(|(kind, _)| *kind == entry.kind).map_or(0, |(_, bits)| *bits);
    let special = SPECIAL_MODES.iter().filter(|(unix, _)| entry.mode & unix != 0).map(|(_, go)| go);
    Stat {
        path: entry.path.clone(),
        mode: kind | special.sum::<u32>() | (entry.mode & 0o777),
        uid: entry.uid,
        gid: entry.gid,
        size: entry.size,
        mod_time: entry.mtime.0.saturating_mul(NANOS).saturating_add(entry.mtime.1.into()),
        link_name: entry.link.clone(),
        dev_major: entry.device.0,
        dev_minor: entry.device.1,
        xattrs: entry.xattrs.iter().cloned().map(|(name, value)| Xattr { name, value }).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::{Call, Channel, Handler, serve};
    use std::sync::Arc;

    /// Receives from a sender that lists files of these sizes, and then sends these pieces without
    /// being asked.
    async fn received(sizes: &'static [u64], pieces: &'static [(u32, &str)]) -> String {
        let sender = move |mut call: Call| async move {
            for (id, size) in sizes.iter().enumerate() {
                let entry = Entry { size: *size, ..Entry::new(id.to_string(), Kind::File, 0o644) };
                call.output.send(listing(&entry)).await?;
            }
            call.output.send(Packet::default()).await?;
            for (id, data) in pieces {
                let kind = PacketType::PacketData.into();
                let data = Bytes::from(*data);
                call.output.send(Packet { kind, id: *id, data, stat: None }).await?;
            }
            call.input.end().await
        };
        let (near, far) = tokio::io::duplex(CHUNK_BYTES);
        let cancel = CancellationToken::new();
        let handler: Handler = Arc::new(move |call| Box::pin(sender(call)));
        shoal_spawn::spawn(serve(Box::new(far), handler, cancel.clone()));
        let (channel, carrying) = Channel::open(Box::new(near)).await.unwrap();
        shoal_spawn::spawn(carrying);
        let call = channel.call("/", &[]).await.unwrap();
        let packets = Packets { call, runtime: Handle::current(), cancel };
        let work = shoal_spawn::spawn_blocking(move || {
            let mut text = String::new();
            let read = receive(packets, &mut |_, data| data.read_to_string(&mut text).map(drop));
            read.map_or_else(|err| err.to_string(), |_| text)
        });
        work.await.unwrap()
    }

    #[test]
    fn a_name_that_is_not_utf8_and_special_modes_survive() {
        let sent = Entry { mtime: (-1, 5), ..Entry::new(&b"caf\xe9"[..], Kind::Directory, 0o3750) };
        let got = entry(listing(&sent).stat.unwrap()).unwrap();
        assert_eq!(
            (got.path, got.kind, got.mode, got.mtime),
            (sent.path, sent.kind, sent.mode, sent.mtime)
        );
    }

    #[tokio::test]
    async fn files_keep_their_order_and_listed_sizes_whatever_the_sender_does() {
        assert_eq!(received(&[2, 0, 2], &[(2, "c"), (0, "a"), (2, "d"), (0, "b")]).await, "abcd");
        assert_eq!(received(&[1, 1], &[(9, "x"), (1, "bxx"), (1, "x"), (0, "ax")]).await, "ab");
        let error = received(&[u64::MAX, 9], &[(0, "a"), (0, "")]).await;
        assert!(error.contains("`0`, or the file shrank"));
    }
}
