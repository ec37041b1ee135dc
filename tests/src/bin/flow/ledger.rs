//! A minimal database. It drops root as the official images do, appends the lines it receives to a
//! file, and records any second writer of that file.

use anyhow::{Result, bail, ensure};
use std::fs::{File, TryLockError};
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;
use std::time::{Duration, SystemTime};

const USER: libc::uid_t = 1_000;
const REQUEST_MAX: Duration = Duration::from_secs(1);

pub(crate) fn run(port: u16, dir: &Path) -> Result<()> {
    let open = |name| File::options().create(true).append(true).open(dir.join(name));
    let mut ledger = open("ledger")?;
    let mut overlaps = open("overlaps")?;
    // SAFETY: setuid takes no pointers.
    ensure!(unsafe { libc::setuid(USER) } == 0, "failed to change the user");
    match ledger.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            writeln!(overlaps, "a second writer started at {:?}", SystemTime::now())?;
            bail!("another process writes to `{}`", dir.display());
        }
        Err(TryLockError::Error(error)) => return Err(error.into()),
    }
    // No fsync is needed, because the test hosts share one kernel, whose page cache survives their
    // crashes.
    let mut record = |line: &str| {
        ledger.write_all(line.as_bytes())?;
        std::io::stdout().write_all(line.as_bytes())
    };
    record("start\n")?;
    for client in TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))?.incoming().flatten() {
        client.set_read_timeout(Some(REQUEST_MAX))?;
        let mut line = String::new();
        if BufReader::new(&client).read_line(&mut line).is_ok() && line.ends_with('\n') {
            record(&line)?;
            // Ignore errors, because a client that has disconnected counts its write as
            // unacknowledged.
            drop((&client).write_all(line.as_bytes()));
        }
    }
    Ok(())
}
