//! Software prefetching. The hardware prefetches only during a pass over the keys, so without software
//! prefetches the memory bus would be idle during the other steps of a selection.

pub(crate) const CACHE_LINE_BYTES: usize = 64;
/// The maximum number of bytes that one [`Prefetcher`] loads. More data would be evicted before it is read.
const MAX_PREFETCH_BYTES: usize = 512 << 10;

/// The cache that a line is loaded into.
#[derive(Clone, Copy)]
pub(crate) enum CacheLevel {
    L1,
    L2,
}

/// Prefetches the cache line that holds `address`, which need not be valid. It does nothing except on x86-64.
#[inline(always)]
pub(crate) fn prefetch<T>(address: *const T, cache: CacheLevel) {
    #[cfg(target_arch = "x86_64")]
    #[allow(unsafe_code, reason = "the standard library has no safe prefetch function")]
    {
        use core::arch::x86_64::{_MM_HINT_T0, _MM_HINT_T1, _mm_prefetch};
        match cache {
            // SAFETY: a prefetch has no effect that the program can observe, and ignores an unmapped address.
            CacheLevel::L1 => unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) },
            // SAFETY: a prefetch has no effect that the program can observe, and ignores an unmapped address.
            CacheLevel::L2 => unsafe { _mm_prefetch::<_MM_HINT_T1>(address.cast()) },
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (address, cache);
}

/// Prefetches the keys of a thread's next selection, a few cache lines in each step of the current selection.
///
/// The lines go to L2, because L1 holds the keys of the current selection.
pub(crate) struct Prefetcher {
    next: *const u8,
    end: *const u8,
    bytes_per_step: usize,
}

impl Prefetcher {
    /// Creates a prefetcher for `keys`, or for their first [`MAX_PREFETCH_BYTES`] if they are larger.
    #[inline(always)]
    pub(crate) fn new<K>(keys: &[K], bytes_per_step: usize) -> Self {
        let next = keys.as_ptr().cast::<u8>();
        Self { next, end: next.wrapping_add(size_of_val(keys).min(MAX_PREFETCH_BYTES)), bytes_per_step }
    }

    /// Prefetches the next `bytes_per_step` bytes, rounded up to whole cache lines.
    #[inline(always)]
    pub(crate) fn step(&mut self) {
        let end = self.end.min(self.next.wrapping_add(self.bytes_per_step));
        while self.next < end {
            prefetch(self.next, CacheLevel::L2);
            self.next = self.next.wrapping_add(CACHE_LINE_BYTES);
        }
    }
}
