//! Reads keys that lie a stride apart.

/// The keys of one step of the loop. With one key a step, the loop takes half as long again.
const UNROLL_FACTOR: usize = 8;

/// Fills `out` with what `convert` makes of every `stride`-th of `keys`, which has that many.
///
/// With `step_by` the time depends on whether the compiler sees through that iterator. Rust 1.100 clamps each
/// address to the end of the slice before it computes the next, which takes more than twice as long. Here no
/// address waits for a comparison, so the bounds checks that remain cost next to nothing.
#[inline(always)]
pub(crate) fn read_strided<K: Copy, T>(keys: &[K], stride: usize, out: &mut [T], convert: impl Fn(K) -> T) {
    let mut done = 0;
    let steps = keys.chunks_exact(stride.saturating_mul(UNROLL_FACTOR));
    for (out, keys) in out.as_chunks_mut::<UNROLL_FACTOR>().0.iter_mut().zip(steps) {
        for (nth, out) in out.iter_mut().enumerate() {
            *out = convert(keys[nth * stride]);
        }
        done += UNROLL_FACTOR;
    }
    for (nth, out) in (done..).zip(&mut out[done..]) {
        *out = convert(keys[nth * stride]);
    }
}

#[cfg(test)]
mod tests {
    use super::read_strided;

    #[test]
    fn the_buffer_may_end_with_the_last_key() {
        for (stride, count) in [1, 2, 7].into_iter().flat_map(|stride| (1..26).map(move |n| (stride, n))) {
            let (keys, mut out) = (Vec::from_iter(0..=(count - 1) * stride), vec![0; count]);
            read_strided(&keys, stride, &mut out, |key| key + 1);
            assert_eq!(out, Vec::from_iter((0..count).map(|nth| nth * stride + 1)), "stride {stride}");
        }
    }
}
