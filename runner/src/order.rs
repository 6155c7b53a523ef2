//! The order of input files and of emitted items, in which `part2` comes before `part10`.

use std::cmp::Ordering;
use std::path::Path;

/// Sorts the names of one directory.
pub(crate) fn sort_names(names: &mut [impl AsRef<[u8]>]) {
    sort_by_name(names, AsRef::as_ref);
}

/// Sorts values by their paths.
pub(crate) fn sort_by_path<T>(values: &mut [T], path: impl Fn(&T) -> &Path) {
    values.sort_by(|one, other| of_paths(path(one), path(other)));
    for neighbors in values.chunk_by_mut(|one, next| path(one).parent() == path(next).parent()) {
        sort_by_name(neighbors, |value| {
            path(value)
                .file_name()
                .unwrap_or_default()
                .as_encoded_bytes()
        });
    }
}

fn sort_by_name<T>(values: &mut [T], name: impl Fn(&T) -> &[u8]) {
    values.sort_by(|one, other| name(one).cmp(name(other)));
    let names: Vec<&[u8]> = values.iter().map(&name).collect();
    if !is_padded_counter(&names) {
        values.sort_by(|one, other| of_names(name(one), name(other)));
    }
}

/// Whether names in the order of their bytes differ only in a counter that never gets shorter. It can be hexadecimal, like that of
/// `split -x`, in which `x0a` follows `x09`.
fn is_padded_counter(names: &[&[u8]]) -> bool {
    let [first, .., last] = names else {
        return true;
    };
    let pairs = first.iter().zip(*last);
    let common = pairs.take_while(|(left, right)| left == right).count();
    let end_of_counter = |name: &[u8]| {
        let rest = name[common..].iter();
        common + rest.take_while(|byte| byte.is_ascii_hexdigit()).count()
    };
    names.windows(2).all(|pair| {
        let end = end_of_counter(pair[0]);
        let next_end = end_of_counter(pair[1]);
        end <= next_end && pair[0][end..] == pair[1][next_end..]
    })
}

/// Compares two names. Digits count as numbers, and everything else by its bytes.
fn of_names(one: &[u8], other: &[u8]) -> Ordering {
    pieces(one).cmp(pieces(other)).then_with(|| one.cmp(other))
}

/// Compares two paths name by name.
fn of_paths(one: &Path, other: &Path) -> Ordering {
    let mut pairs = one.iter().zip(other);
    match pairs.find(|(one, other)| one != other) {
        Some((one, other)) => of_names(one.as_encoded_bytes(), other.as_encoded_bytes()),
        None => one.cmp(other),
    }
}

/// Splits a name into numbers and single bytes. A number sorts like a digit, then by its length, and then by its digits.
fn pieces(name: &[u8]) -> impl Iterator<Item = (u8, usize, &[u8])> {
    let pieces = name.chunk_by(|one, next| one.is_ascii_digit() && next.is_ascii_digit());
    pieces.map(|piece| {
        let zeros = piece.iter().take_while(|byte| **byte == b'0').count();
        let first = if piece[0].is_ascii_digit() {
            b'0'
        } else {
            piece[0]
        };
        (first, piece.len() - zeros, &piece[zeros..])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_count_by_their_value_and_padded_counters_keep_their_order() {
        for expected in [
            "part1 part2 part10",
            "part2 part10",
            "p19 p100",
            "1-intro 2-a-long-title 10-end",
            "1a 1b 2a 10a",
            "s1e2 s1e10 s2e1 s10e1",
            "01 1 2 a a.1 a1 b",
            "8.mkv 9.mkv 10.mkv sound.mka",
            "x89 x9000 x9001",
            "x00 x01 x09 x0a x0f x10 x1a xef xf000",
            "x01.gz x09.gz x0a.gz",
            "99999999999999999999999 100000000000000000000000",
        ] {
            let mut names: Vec<&str> = expected.split(' ').rev().collect();
            sort_names(&mut names);
            assert_eq!(names.join(" "), expected);
        }
    }

    #[test]
    fn paths_sort_name_by_name() {
        let sorted = [
            "2/z",
            "10/x09",
            "10/x0a",
            "B",
            "a/b",
            "a.b",
            "part",
            "part.txt",
            "part0",
            "part02",
            "part2",
            "part2a",
            "part10",
            "part99999999999999999999999",
            "parts",
        ];
        let mut paths = sorted;
        paths.reverse();
        sort_by_path(&mut paths, |path| Path::new(path));
        assert_eq!(paths, sorted);
    }
}
