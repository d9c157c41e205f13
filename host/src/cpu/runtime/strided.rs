//! Copies strided keys to a contiguous buffer.

/// The number of keys per loop iteration. With one key per iteration, the loop takes 1.5 times as long.
const UNROLL_FACTOR: usize = 8;

/// Sets each `out[i]` to `convert(keys[i * stride])`. `stride` must not be 0. The slice `keys` may end at the
/// last key that is read.
///
/// Do not replace the loops by `step_by`, whose speed depends on how well the compiler optimises that
/// iterator. Rust 1.100 clamps each address to the end of the slice before it computes the next, which takes
/// more than twice as long. Here no address depends on a comparison, so the remaining bounds checks cost
/// almost nothing.
#[inline(always)]
pub(crate) fn read_strided<K: Copy, T>(keys: &[K], stride: usize, out: &mut [T], convert: impl Fn(K) -> T) {
    let mut copied = 0;
    let chunks = keys.chunks_exact(stride.saturating_mul(UNROLL_FACTOR));
    for (out, keys) in out.as_chunks_mut::<UNROLL_FACTOR>().0.iter_mut().zip(chunks) {
        for (i, out) in out.iter_mut().enumerate() {
            *out = convert(keys[i * stride]);
        }
        copied += UNROLL_FACTOR;
    }
    for (i, out) in (copied..).zip(&mut out[copied..]) {
        *out = convert(keys[i * stride]);
    }
}

#[cfg(test)]
mod tests {
    use super::read_strided;

    #[test]
    fn the_buffer_may_end_with_the_last_key() {
        for (stride, count) in [1, 2, 7].into_iter().flat_map(|stride| (1..26).map(move |n| (stride, n))) {
            let keys = Vec::from_iter(0..=(count - 1) * stride);
            let mut out = vec![0; count];
            read_strided(&keys, stride, &mut out, |key| key + 1);
            assert_eq!(out, Vec::from_iter((0..count).map(|i| i * stride + 1)), "stride {stride}");
        }
    }
}
