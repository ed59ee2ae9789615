//! [`send`]: sends a long list in several calls, each within what the recipe can do in one.
//!
//! How much that is depends on the group's size and on the version of the recipe. So a piece that
//! turns out to be too large is halved; a refused call has changed nothing. Not here: the calls
//! themselves.

use std::ops::Range;

use quorate_model::Code;
use quorate_planner::layout::PAGE_PARTITIONS;

use crate::types::error::Result;

/// Maximum number of pages of partitions in one piece. The recipe reads and writes each as a whole.
const PAGES_MAX: usize = 16;

/// Divides sorted partitions into pieces of at most `limit`, and returns their positions.
pub(super) fn by_partition(
    partitions: impl Iterator<Item = u32>,
    limit: usize,
) -> Vec<Range<usize>> {
    let mut pieces: Vec<Range<usize>> = Vec::new();
    let mut pages = 0;
    let mut last_page = None;

    for (at, partition) in partitions.enumerate() {
        let page = Some(partition / PAGE_PARTITIONS);
        pages += usize::from(page != last_page);
        last_page = page;

        match pieces.last_mut() {
            Some(piece) if piece.len() < limit && pages <= PAGES_MAX => piece.end += 1,
            _ => {
                pieces.push(at..at + 1);
                pages = 1;
            }
        }
    }
    pieces
}

/// Calls `call` for each piece, in order, and for the halves of a piece that is too large. Returns
/// the results.
pub(super) async fn send<T, F: Future<Output = Result<T>>>(
    mut pieces: Vec<Range<usize>>,
    mut call: impl FnMut(Range<usize>) -> F,
) -> Result<Vec<T>> {
    let mut results = Vec::with_capacity(pieces.len());
    pieces.reverse();

    while let Some(piece) = pieces.pop() {
        match call(piece.clone()).await {
            Err(error)
                if matches!(error.code(), Code::OutOfFuel | Code::LimitExceeded)
                    && piece.len() > 1 =>
            {
                let middle = piece.start + piece.len() / 2;
                pieces.extend([middle..piece.end, piece.start..middle]);
            }
            result => results.push(result?),
        }
    }
    Ok(results)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use crate::types::error::Error;

    #[test]
    fn pieces_are_limited_in_partitions_and_in_pages() {
        assert_eq!(by_partition(0..600, 250), [0..250, 250..500, 500..600]);
        assert_eq!(
            by_partition((0..40).map(|page| page * PAGE_PARTITIONS), 250),
            [0..16, 16..32, 32..40]
        );
        assert_eq!(by_partition(0..0, 250), []);
    }

    #[tokio::test]
    async fn a_piece_is_halved_until_it_fits_and_other_errors_end_the_list() {
        let refusing = |code: Code, above: usize| {
            move |piece: Range<usize>| {
                ready(if piece.len() > above { Err(Error::never(code, "", "")) } else { Ok(piece) })
            }
        };

        let sent = send(vec![0..10, 10..12], refusing(Code::OutOfFuel, 3)).await;
        assert_eq!(sent.expect("sent"), [0..2, 2..5, 5..7, 7..10, 10..12]);
        for (code, above) in [(Code::LimitExceeded, 0), (Code::StaleFence, 3)] {
            assert_eq!(
                send(vec![0..10, 10..12], refusing(code, above)).await.expect_err("refused").code(),
                code
            );
        }
    }
}
