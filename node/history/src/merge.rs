//! Merges streams that are each ordered by time.

use futures_util::future::join_all;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_model::Timestamp;
use std::collections::BTreeMap;

/// Merges all streams, oldest item first. Buffers one item per stream, and so waits for the slowest
/// stream.
pub fn by_time<T: Send + 'static>(
    streams: Vec<BoxStream<'static, T>>,
    time: fn(&T) -> Timestamp,
) -> BoxStream<'static, T> {
    let unread: Vec<_> = streams.into_iter().enumerate().collect();
    let merged = stream::unfold((BTreeMap::new(), unread), move |(mut heads, unread)| async move {
        for (index, head, rest) in join_all(unread.into_iter().map(first)).await {
            heads.extend(head.map(|head| ((time(&head), index), (head, rest))));
        }
        let ((_, index), (head, rest)) = heads.pop_first()?;
        Some((head, (heads, vec![(index, rest)])))
    });
    merged.boxed()
}

async fn first<S: futures_util::Stream + Unpin>(
    (index, mut stream): (usize, S),
) -> (usize, Option<S::Item>, S) {
    (index, stream.next().await, stream)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn items_come_by_time_and_each_stream_keeps_its_own_order() {
        let streams = [vec![1, 5, 4], vec![], vec![2, 3, 9]].map(|it| stream::iter(it).boxed());
        let merged: Vec<i64> = by_time(streams.into(), |it| Timestamp(*it)).collect().await;
        assert_eq!(merged, [1, 2, 3, 5, 4, 9]);
    }
}
