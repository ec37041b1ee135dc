//! Tar archives that carry files between the user's machine and the daemon.

pub(crate) mod extract;
pub(crate) mod pack;

use crate::client::{Call, Chunks, protocol};
use crate::error::{CliError, Result};
use extract::Extraction;
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Writes the response to a file, or to standard output. A file is replaced only by a complete
/// archive.
pub(crate) async fn download(call: Call, to: Option<&Path>) -> Result<()> {
    save(Box::pin(call.chunks()), to).await
}

/// Like [`download`], but takes the archive as a stream instead of a request.
pub(crate) async fn save(chunks: BoxFuture<'_, Result<Chunks>>, to: Option<&Path>) -> Result<()> {
    let Some(path) = to else {
        if io::stdout().is_terminal() {
            let text = "cowardly refusing to save to a terminal. Use the -o flag or redirect";
            return Err(CliError::refused(text));
        }
        return write_all(chunks.await?, &mut io::stdout()).await;
    };
    let chunks = chunks.await?;
    let failed = || CliError::file("write", path);
    // A device, a pipe or a link such as /dev/stdout must not be replaced.
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return write_all(chunks, &mut File::create(path).map_err(failed())?).await;
    }
    // A build can write several files into one directory, so a counter keeps their temporary names
    // apart.
    static FILES: AtomicUsize = AtomicUsize::new(0);
    let number = FILES.fetch_add(1, Ordering::Relaxed);
    let partial = path.with_file_name(format!(".shoal-partial-{}-{number}", std::process::id()));
    let created = File::options().write(true).create_new(true).mode(0o600).open(&partial);
    let mut file = created.map_err(failed())?;
    let written =
        crate::interrupt::until_interrupted(write_all(chunks, &mut file)).await.and_then(|()| {
            file.sync_all().and_then(|()| std::fs::rename(&partial, path)).map_err(failed())
        });
    // Ignore a failure to remove the partial file, so that the original error is reported.
    written.inspect_err(|_| drop(std::fs::remove_file(&partial)))
}

/// Unpacks an archive as it arrives.
pub(crate) async fn unpack(chunks: Chunks, extraction: Extraction) -> Result<()> {
    let (reader, mut writer) = io::pipe().map_err(CliError::io("create a pipe"))?;
    let extracting = shoal_spawn::spawn_blocking(move || {
        let mut reader = io::BufReader::new(reader);
        extraction.run(&mut reader)?;
        io::copy(&mut reader, &mut io::sink()).map_err(CliError::io("read the archive"))
    });
    let received = write_all(chunks, &mut writer).await;
    drop(writer);
    extracting.await.map_err(protocol)?.and(received)
}

/// Writes the whole response to `out`. Blocking writes are fine, because the client has nothing
/// else to do meanwhile.
pub(crate) async fn write_all(mut chunks: Chunks, out: &mut dyn Write) -> Result<()> {
    while let Some(chunk) = chunks.next().await {
        let written = out.write_all(&chunk.map_err(protocol)?).and_then(|()| out.flush());
        written.map_err(CliError::io("write the archive"))?;
    }
    Ok(())
}
