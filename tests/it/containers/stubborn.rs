//! Programs that never write a newline, or never exit.

use crate::harness::host_script::play;
use crate::harness::script;

fn one_line(mebibytes: u64) {
    let script = script!("stubborn.sh", "endless_line");
    play(&format!("bytes={}{script}", mebibytes << 20));
}

mod ci {
    use super::*;

    #[test]
    fn root_program_that_ignores_sigterm_is_killed_after_its_grace() {
        play(script!("stubborn.sh", "ignored_sigterm"));
    }

    #[test]
    fn root_long_output_without_a_newline_takes_no_memory() {
        one_line(24);
    }
}

mod long {
    use super::*;

    #[test]
    fn root_gigabyte_without_a_newline_takes_no_memory() {
        one_line(1024);
    }
}
