//! The client-only binary, without the daemon. This is `shoal` on a Mac, and the tests run the same
//! code on Linux.

use shoal_client::PageFiles;
use std::process::ExitCode;

static PAGE: PageFiles = include!(concat!(env!("OUT_DIR"), "/page_files.rs"));

fn main() -> ExitCode {
    shoal_client::main(None, PAGE)
}
