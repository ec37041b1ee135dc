//! The order of a type's fields or variants. Bytes alone don't show that two of the same shape have
//! swapped places.

use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Struct,
    Enum,
}

/// One line of a file: `# struct NAME FIELD…` or `# enum NAME VARIANT…`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Layout {
    kind: Kind,
    name: String,
    members: Vec<String>,
}

impl Layout {
    pub(crate) fn new(kind: Kind, name: &str, members: &[&str]) -> Self {
        let members = members.iter().map(|member| (*member).to_owned()).collect();
        Self { kind, name: name.to_owned(), members }
    }

    pub(crate) fn parse(line: &str) -> Option<Self> {
        match line.split(' ').collect::<Vec<_>>().as_slice() {
            ["#", "struct", name, fields @ ..] => Some(Self::new(Kind::Struct, name, fields)),
            ["#", "enum", name, variants @ ..] => Some(Self::new(Kind::Enum, name, variants)),
            _ => None,
        }
    }

    /// Whether this layout is a compatible extension of `released`. New variants must come last.
    /// New fields are tagged, so they may be anywhere.
    pub(crate) fn extends(&self, released: &Self) -> bool {
        let has_order = match self.kind {
            Kind::Enum => self.members.starts_with(&released.members),
            Kind::Struct => self
                .members
                .iter()
                .filter(|member| released.members.contains(member))
                .eq(&released.members),
        };
        (self.kind, &self.name) == (released.kind, &released.name) && has_order
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == Kind::Enum { "enum" } else { "struct" };
        write!(f, "# {kind} {}", self.name)?;
        self.members.iter().try_for_each(|member| write!(f, " {member}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_may_grow_but_nothing_in_it_may_move() {
        let extends = |now: &str, released: &str| {
            Layout::parse(now).unwrap().extends(&Layout::parse(released).unwrap())
        };
        assert!(extends("# struct S a new b", "# struct S a b"));
        assert!(!extends("# struct S b a", "# struct S a b"));
        assert!(!extends("# struct S a", "# struct S a b"));
        assert!(!extends("# struct T a b", "# struct S a b"));
        assert!(extends("# enum E A B New", "# enum E A B"));
        assert!(!extends("# enum E A New B", "# enum E A B"));
        assert!(!extends("# enum E B A", "# enum E A B"));
    }
}
