//! Whether a node can run an image.

use shoal_model::Node;
use shoal_model::spec::Platform;
use shoal_model::spec::platform::placement_architecture;

/// Whether one of `platforms` is the node's; an empty list and empty fields match any.
pub fn platform_matches(platforms: &[Platform], node: &Node) -> bool {
    if platforms.is_empty() {
        return true;
    }
    let Some(description) = &node.description else {
        return false;
    };
    platforms.iter().any(|platform| {
        (platform.os.is_empty() || platform.os.eq_ignore_ascii_case(&description.os))
            && (platform.architecture.is_empty()
                || placement_architecture(&platform.architecture)
                    == placement_architecture(&description.architecture))
    })
}
