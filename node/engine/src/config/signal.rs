//! Signals by name or number.

use crate::error::{EngineError, Result};
use shoal_model::spec::container::Signal;

pub(crate) fn parse(text: &str) -> Result<i32> {
    text.parse()
        .map(Signal::number)
        .map_err(|err| EngineError::invalid("signal", format!("{}: {err}", text.escape_debug())))
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_are_those_of_this_architecture() {
        for signal in nix::sys::signal::Signal::iterator() {
            assert_eq!(super::parse(signal.as_str()).unwrap(), signal as i32, "{signal}");
        }
    }
}
