//! Builds the image that contains one uploaded bind mount of a project. The same files give the
//! same digest on every node, regardless of their owners and timestamps.

use crate::config::NewConfig;
use crate::create::{CreateError, NewImage, Role};
use crate::feed::ChunkReader;
use crate::image::{Image, machine_of};
use crate::store::ImageStore;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::{STACK_FIELD, stack_of};
use shoal_model::spec::Platform;
use shoal_model::storage::uploaded_mount::{ANY_ARCHITECTURE, BYTES_MAX, CONTENT, ENTRIES_MAX};
use shoal_tree::{Entry, Kind, read_archive, tar_stream};
use std::io;
use tokio::io::AsyncRead;

impl ImageStore {
    /// Creates an image for the stack that `name` belongs to, from an untrusted archive.
    pub async fn import_project_files(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        name: Reference,
    ) -> Result<Image, CreateError> {
        let mut source = ChunkReader::feed(tar);
        let layer = tar_stream(move |sink| {
            let mut entries = 0;
            let mut bytes = 0_u64;
            read_archive(&mut source, &mut |entry, data| {
                entries += 1;
                bytes = bytes.saturating_add(entry.size);
                if entries > ENTRIES_MAX || bytes > BYTES_MAX {
                    return Err(io::Error::other(format!(
                        "an uploaded path may contain at most {ENTRIES_MAX} files and {BYTES_MAX} \
                         bytes"
                    )));
                }
                sink(plain(entry)?, data)
            })
        });
        let machine = machine_of(&Platform::new("linux", ANY_ARCHITECTURE, ""));
        let mut config = NewConfig { machine, ..NewConfig::default() };
        config.other.extend(stack_of(&name).map(|stack| (STACK_FIELD.to_owned(), stack.into())));
        let role = Role::Listed { names: vec![name], parent: None };
        let new = NewImage { config: config.into(), below: Vec::new(), layer: Some(layer), role };
        Ok(self.create(new, "an upload").await?.0)
    }
}

/// Returns the entry without its owner, timestamp, attributes and privilege-granting mode bits.
fn plain(entry: Entry) -> io::Result<Entry> {
    let mut names = entry.path.split(|byte| *byte == b'/');
    // In a layer, a name that begins with `.wh.` deletes another file.
    let is_inside = names.next() == Some(CONTENT.as_bytes())
        && names.all(|name| name != b".." && !name.starts_with(b".wh."));
    let is_ordinary = matches!(entry.kind, Kind::File | Kind::Directory | Kind::Symlink);
    if !is_inside || !is_ordinary || entry.sparse.is_some() {
        return Err(io::Error::other(format!(
            "`{}` is not a regular file, directory or symbolic link below `{CONTENT}`",
            entry.path.escape_ascii()
        )));
    }
    let Entry { path, kind, mode, link, size, .. } = entry;
    Ok(Entry { link, size, ..Entry::new(path, kind, mode & 0o1777) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_files_bring_no_device_no_privilege_and_nothing_beside_them() {
        for (path, kind) in [
            ("content/disk", Kind::BlockDevice),
            ("content/shadow", Kind::HardLink),
            ("content/../x", Kind::File),
            ("content/.wh.x", Kind::File),
            ("/etc/passwd", Kind::File),
        ] {
            assert!(plain(Entry::new(path, kind, 0o644)).is_err(), "{path}");
        }
        let given = Entry { uid: 7, mtime: (9, 0), ..Entry::new("content/sh", Kind::File, 0o6755) };
        let Entry { mode, uid, mtime, .. } = plain(given).unwrap();
        assert_eq!((mode, uid, mtime), (0o755, 0, (0, 0)));
    }
}
