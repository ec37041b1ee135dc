//! Devices of a container, as users write them.

/// The value of `--device`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Device<'a> {
    /// `HOST_PATH[:CONTAINER_PATH][:PERMISSIONS]`; the permissions are `rwm` or a part of it.
    Node { host_path: &'a str, container_path: &'a str, permissions: &'a str },
    /// `VENDOR/CLASS=NAME`, of the Container Device Interface.
    Cdi(&'a str),
}

impl<'a> Device<'a> {
    /// `None` if `text` has neither form.
    pub fn parse(text: &'a str) -> Option<Self> {
        if !text.starts_with('/') {
            let (kind, name) = text.split_once('=')?;
            let (vendor, class) = kind.split_once('/')?;
            return (![vendor, class, name].contains(&"")).then_some(Self::Cdi(text));
        }
        let (host_path, container_path, permissions) = match text.split(':').collect::<Vec<_>>()[..]
        {
            [host] => (host, host, "rwm"),
            [host, inside] if inside.starts_with('/') => (host, inside, "rwm"),
            [host, permissions] => (host, host, permissions),
            [host, inside, permissions] => (host, inside, permissions),
            _ => return None,
        };
        let known = !permissions.is_empty()
            && permissions.chars().all(|character| "rwm".contains(character));
        (known && container_path.starts_with('/')).then_some(Self::Node {
            host_path,
            container_path,
            permissions,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn devices_are_paths_or_cdi_names() {
        let node = |host_path, container_path, permissions| {
            Some(Device::Node { host_path, container_path, permissions })
        };
        assert_eq!(Device::parse("/dev/a"), node("/dev/a", "/dev/a", "rwm"));
        assert_eq!(Device::parse("/dev/a:r"), node("/dev/a", "/dev/a", "r"));
        assert_eq!(Device::parse("/dev/a:/dev/b"), node("/dev/a", "/dev/b", "rwm"));
        assert_eq!(Device::parse("/dev/a:/dev/b:rw"), node("/dev/a", "/dev/b", "rw"));
        assert_eq!(Device::parse("a.com/gpu=0:1"), Some(Device::Cdi("a.com/gpu=0:1")));
        for bad in ["", "dev/a", "gpu=0", "a.com/gpu=", "/dev/a:x", "/dev/a:b:r", "/a:/b:r:w"] {
            assert_eq!(Device::parse(bad), None, "{bad}");
        }
    }
}
