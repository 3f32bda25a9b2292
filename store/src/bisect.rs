//! Binary search over a range of numbers, with a predicate that can fail.

/// Returns the first value in `lo..hi` for which `is_before` is false, or `hi` if there is none.
///
/// # Errors
/// If `is_before` fails.
pub fn partition_point<E>(
    mut lo: u64,
    mut hi: u64,
    mut is_before: impl FnMut(u64) -> Result<bool, E>,
) -> Result<u64, E> {
    if lo < hi && !is_before(lo)? {
        return Ok(lo); // the common case
    }
    while lo < hi {
        let middle = lo + (hi - lo) / 2;
        if is_before(middle)? {
            lo = middle + 1;
        } else {
            hi = middle;
        }
    }
    Ok(lo)
}
