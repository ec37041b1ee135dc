//! Sets of connections, described by their source, destination and port. Pure.

/// The first and the last number of a range.
pub(super) type Span = (u128, u128);

/// A property in which the connections of a set may differ.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    Source,
    Destination,
    Port,
}

impl Field {
    pub(super) const ALL: [Self; 3] = [Self::Source, Self::Destination, Self::Port];
}

/// Ranges of numbers that are sorted, and neither overlap nor touch.
///
/// A value's bytes form the *high* bytes of its number, and the value covers all numbers with that
/// prefix. So ports, IPv4 addresses and IPv6 addresses all use the same arithmetic, and have the
/// same representation of "any value".
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Ranges(Vec<Span>);

impl Ranges {
    const ANY: Span = (0, u128::MAX);

    pub(super) fn of(spans: impl IntoIterator<Item = Span>) -> Self {
        let mut spans: Vec<Span> = spans.into_iter().filter(|span| span.0 <= span.1).collect();
        spans.sort_unstable();
        let mut merged: Vec<Span> = Vec::new();
        for (first, last) in spans {
            match merged.last_mut() {
                Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
                _ => merged.push((first, last)),
            }
        }
        Self(merged)
    }

    pub(super) fn spans(&self) -> &[Span] {
        &self.0
    }

    pub(super) fn is_any(&self) -> bool {
        self.0 == [Self::ANY]
    }

    /// Whether the ranges cover more than half of all values.
    pub(super) fn is_most(&self) -> bool {
        self.0.iter().map(|(first, last)| last - first).sum::<u128>() > u128::MAX / 2
    }

    pub(super) fn overlaps(&self, (first, last): Span) -> bool {
        self.0.iter().any(|span| span.0 <= last && first <= span.1)
    }

    pub(super) fn inverted(&self) -> Self {
        let mut gaps = Vec::new();
        let mut next = Some(0);
        for (first, last) in &self.0 {
            gaps.extend(next.zip(first.checked_sub(1)));
            next = last.checked_add(1);
        }
        Self::of(gaps.into_iter().chain(next.map(|next| (next, u128::MAX))))
    }

    fn and(&self, other: &Self) -> Self {
        Self::of([self.inverted().0, other.inverted().0].concat()).inverted()
    }
}

/// Converts the values from `first` to `last` into a span of numbers. Both bounds are in network
/// byte order and have at most 16 bytes.
pub(super) fn span(first: &[u8], last: &[u8]) -> Span {
    let number = |bytes: &[u8], rest| {
        let mut all = [rest; 16];
        all.iter_mut().zip(bytes).for_each(|(place, byte)| *place = *byte);
        u128::from_be_bytes(all)
    };
    (number(first, 0), number(last, 0xff))
}

pub(super) fn port_span(first: u16, last: u16) -> Span {
    span(&first.to_be_bytes(), &last.to_be_bytes())
}

/// A set of connections, given as the allowed ranges of each field. A connection is in the set if
/// all of its fields are within their ranges.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Flows([Ranges; 3]);

impl Flows {
    pub(super) fn any() -> Self {
        Self(Field::ALL.map(|_| Ranges(vec![Ranges::ANY])))
    }

    pub(super) fn with(field: Field, ranges: Ranges) -> Self {
        let mut flows = Self::any();
        flows.0[field as usize] = ranges;
        flows
    }

    pub(super) fn get(&self, field: Field) -> &Ranges {
        &self.0[field as usize]
    }

    /// The fields that don't allow every value.
    pub(super) fn limited(&self) -> impl Iterator<Item = Field> {
        Field::ALL.into_iter().filter(|field| !self.get(*field).is_any())
    }

    /// The intersection of the two sets, or `None` if they have no connection in common.
    pub(super) fn and(&self, other: &Self) -> Option<Self> {
        let both = Field::ALL.map(|field| self.get(field).and(other.get(field)));
        both.iter().all(|ranges| !ranges.0.is_empty()).then_some(Self(both))
    }
}

/// A union of `Flows`: the connections that are in at least one of the sets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Condition(Vec<Flows>);

impl Condition {
    pub(super) fn constant(holds: bool) -> Self {
        Self(Vec::from_iter(holds.then(Flows::any)))
    }

    /// Returns the union of these sets. Sets that each restrict only one field, and the same one,
    /// are merged, so that a long list of addresses stays one set.
    pub(super) fn any_of(all: impl IntoIterator<Item = Flows>) -> Self {
        let mut single = Field::ALL.map(|_| Vec::new());
        let mut rest = Vec::new();
        for flows in all {
            let limited: Vec<Field> = flows.limited().collect();
            match limited[..] {
                [] => return Self::constant(true),
                [field] => single[field as usize].extend_from_slice(flows.get(field).spans()),
                _ => rest.push(flows),
            }
        }
        let single = Field::ALL.into_iter().zip(single).filter(|(_, spans)| !spans.is_empty());
        rest.extend(single.map(|(field, spans)| Flows::with(field, Ranges::of(spans))));
        Self(rest)
    }

    pub(super) fn parts(&self) -> &[Flows] {
        &self.0
    }

    pub(super) fn and(&self, other: &Self) -> Self {
        Self::any_of(self.0.iter().flat_map(|one| other.0.iter().filter_map(|two| one.and(two))))
    }

    /// The connections of `self` that are not in `other`.
    pub(super) fn without(&self, other: &Self) -> Self {
        other.0.iter().fold(self.clone(), |rest, taken| {
            let (apart, hit): (Vec<_>, Vec<_>) =
                rest.0.into_iter().partition(|flows| flows.and(taken).is_none());
            // Split the remainder into disjoint pieces. With overlapping pieces, their number would
            // double with each step.
            let mut pieces = Vec::new();
            for flows in hit {
                let mut inside = Some(flows);
                for field in taken.limited() {
                    let and = |ranges| inside.as_ref()?.and(&Flows::with(field, ranges));
                    pieces.extend(and(taken.get(field).inverted()));
                    inside = and(taken.get(field).clone());
                }
            }
            Self::any_of(apart.into_iter().chain(pieces))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Condition, Field, Flows, Ranges, span};
    use proptest::prelude::*;

    /// Generates arbitrary conditions. Each field is one byte wide, and only the values 0 to 7 are
    /// used.
    fn condition() -> impl Strategy<Value = Condition> {
        let part = (0..3usize, 0..8u8, 0..8u8).prop_map(|(field, a, b)| {
            Flows::with(Field::ALL[field], Ranges::of([span(&[a.min(b)], &[a.max(b)])]))
        });
        let flows = prop::collection::vec(part, 0..3)
            .prop_map(|parts| parts.iter().try_fold(Flows::any(), |all, part| all.and(part)));
        prop::collection::vec(flows, 0..4)
            .prop_map(|all| Condition::any_of(all.into_iter().flatten()))
    }

    fn has(condition: &Condition, point: [u8; 3]) -> bool {
        condition.parts().iter().any(|flows| {
            let mut values = Field::ALL.into_iter().zip(point);
            values.all(|(field, value)| flows.get(field).overlaps(span(&[value], &[value])))
        })
    }

    proptest! {
        #[test]
        fn conditions_combine_as_their_members_do(a in condition(), b in condition()) {
            let (both, only_a) = (a.and(&b), a.without(&b));
            for n in 0..9 * 9 * 9u32 {
                let point = [n % 9, n / 9 % 9, n / 81].map(|value| value as u8);
                prop_assert_eq!(has(&both, point), has(&a, point) && has(&b, point));
                prop_assert_eq!(has(&only_a, point), has(&a, point) && !has(&b, point));
            }
        }
    }
}
