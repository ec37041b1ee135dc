//! Builds the demo's image, which contains only this program.

use crate::error::PlaygroundError;
use crate::{Cluster, ClusterOptions};
use std::fs::File;
use std::path::Path;

/// The name of the demo's image, which runs a web server on port 8080 that responds with the
/// identity of its container.
pub const DEMO_IMAGE: &str = "shoal-demo";

/// Builds the image and imports it on every host.
///
/// # Errors
/// Fails if the image can't be written, or a host's daemon rejects it.
pub async fn import_demo_image(
    cluster: &Cluster,
    options: &ClusterOptions,
) -> Result<(), PlaygroundError> {
    let archive = options.dir.join("demo-image.tar");
    write_demo_image(&options.exe, &archive)?;
    let entrypoint = r#"ENTRYPOINT ["/shoal", "playground", "web"]"#;
    let path = archive.display().to_string();
    let imports = cluster
        .state
        .hosts
        .iter()
        .map(|host| host.shoal(["import", "--change", entrypoint, &path, DEMO_IMAGE]));
    futures_util::future::try_join_all(imports).await?;
    Ok(())
}

/// Writes a root file system for `shoal import`: the program itself at `/shoal`, an empty `/tmp`,
/// and a passwd file.
///
/// # Errors
/// When the program can't be read or `to` can't be written.
pub fn write_demo_image(exe: &Path, to: &Path) -> Result<(), PlaygroundError> {
    let failed = |err| PlaygroundError::File { action: "write", path: to.to_owned(), err };
    let mut tar = tar::Builder::new(File::create(to).map_err(failed)?);
    let mut add = |path: &str, mode: u32, kind: tar::EntryType, data: &[u8]| {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_size(data.len() as u64);
        header.set_mtime(0);
        tar.append_data(&mut header, path, data)
    };
    let dir = tar::EntryType::Directory;
    let file = tar::EntryType::Regular;
    add("tmp/", 0o1777, dir, &[]).map_err(failed)?;
    add("etc/", 0o755, dir, &[]).map_err(failed)?;
    add("etc/passwd", 0o644, file, b"root:x:0:0:root:/:/shoal\n").map_err(failed)?;
    let program = std::fs::read(exe).map_err(|err| PlaygroundError::File {
        action: "read",
        path: exe.to_owned(),
        err,
    })?;
    add("shoal", 0o755, file, loaded_part(&program).unwrap_or(&program)).map_err(failed)?;
    tar.finish().map_err(failed)
}

/// Returns a 64-bit ELF file up to the end of its last segment (elf(5)). The rest contains symbols
/// and debug information, which make up a third or more of an unoptimised build, and which the
/// kernel never reads.
fn loaded_part(elf: &[u8]) -> Option<&[u8]> {
    let half = |at: usize| Some(usize::from(u16::from_ne_bytes(*elf.get(at..)?.first_chunk()?)));
    let word = |at: usize| Some(usize::from_ne_bytes(*elf.get(at..)?.first_chunk()?));
    let e_phoff = word(0x20)?;
    let e_phentsize = half(0x36)?;
    let e_phnum = half(0x38)?;
    let ends = (0..e_phnum).map(|number| {
        let header = e_phoff + number * e_phentsize;
        let p_offset = word(header + 0x08)?;
        let p_filesz = word(header + 0x20)?;
        p_offset.checked_add(p_filesz)
    });
    elf.get(..ends.max()??)
}
