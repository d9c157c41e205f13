//! Software prefetching. The hardware prefetches only during a pass over the keys, so memory would be idle
//! during the other steps of a selection.

/// The bytes of a cache line.
pub(crate) const CACHE_LINE_BYTES: usize = 64;
/// The most bytes that a [`Prefetcher`] loads. More would be evicted before they are read.
const MAX_PREFETCH_BYTES: usize = 512 << 10;

/// The cache that a line is loaded into.
#[derive(Clone, Copy)]
pub(crate) enum CacheLevel {
    L1,
    L2,
}

/// Asks the processor to load the line that holds `address`. Does nothing on processors other than x86-64.
#[inline(always)]
pub(crate) fn prefetch<T>(address: *const T, cache: CacheLevel) {
    #[cfg(target_arch = "x86_64")]
    #[allow(unsafe_code, reason = "there is no safe function for it")]
    {
        use core::arch::x86_64::{_MM_HINT_T0, _MM_HINT_T1, _mm_prefetch};
        match cache {
            // SAFETY: this reads nothing that the program sees, and an address that is not mapped is ignored.
            CacheLevel::L1 => unsafe { _mm_prefetch::<_MM_HINT_T0>(address.cast()) },
            // SAFETY: as above.
            CacheLevel::L2 => unsafe { _mm_prefetch::<_MM_HINT_T1>(address.cast()) },
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (address, cache);
}

/// Prefetches the keys that a thread selects from next, a few lines in each step of the current selection.
///
/// The lines go to L2, because L1 holds the keys of the current selection.
pub(crate) struct Prefetcher {
    next: *const u8,
    end: *const u8,
    bytes_per_step: usize,
}

impl Prefetcher {
    /// Each step prefetches the next `bytes_per_step` bytes of `keys`, up to [`MAX_PREFETCH_BYTES`] in all.
    #[inline(always)]
    pub(crate) fn new<K>(keys: &[K], bytes_per_step: usize) -> Self {
        let next = keys.as_ptr().cast::<u8>();
        Self { next, end: next.wrapping_add(size_of_val(keys).min(MAX_PREFETCH_BYTES)), bytes_per_step }
    }

    /// Prefetches the lines of one step.
    #[inline(always)]
    pub(crate) fn step(&mut self) {
        let end = self.end.min(self.next.wrapping_add(self.bytes_per_step));
        while self.next < end {
            prefetch(self.next, CacheLevel::L2);
            self.next = self.next.wrapping_add(CACHE_LINE_BYTES);
        }
    }
}
