//! One segment of a call: where its keys are stored, how many of them are selected, and where its output row
//! is.
//!
//! An option can force the first and last few keys of a segment into the result. The keys between these are
//! the segment's [*window*](super::options), and a [`Segment`] describes either the window or the whole
//! segment.
//!
//! Sizes, offsets and values of `k` that come from device memory are [*sanitised*](sanitize): clamped so that
//! no access is out of bounds.

use super::options::{SegmentMask, has_options};
use super::ordered_key::{Key, KeyOrder};
use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use cluster_topk_abi::params::{AxisStrides, Flags, KernelParams, ScalarSource, ScalarType, SegmentForm};
use cluster_topk_abi::sanitize::{self, SegmentRange};

/// Reads a per-segment argument of the call, such as the size, the offset or `k`, for segment `segment`. The
/// value is not validated, so the caller must clamp it to its valid range.
#[inline(always)]
pub fn read_segment_scalar(source: &ScalarSource, segment: u64) -> i64 {
    match source.address_of(segment) {
        Some(address) => read_scalar(address, source.element_type),
        None => source.fallback_value(),
    }
}

/// Reads an integer of type `scalar_type` from `address` in device memory. The address must be that of an
/// element of a per-segment argument, as `ScalarSource::address_of` returns it.
#[inline(always)]
pub fn read_scalar(address: u64, scalar_type: ScalarType) -> i64 {
    #[inline(always)]
    fn load_bits<T: Scalar>(address: u64) -> u64 {
        // SAFETY: `address` is within a buffer of the call. The host has checked that this buffer is aligned
        // and has the length that `ScalarSource::len` gives.
        unsafe { Global::<T>::new(address, 1) }.load(0).widen()
    }
    let bits = match scalar_type.bytes() {
        1 => load_bits::<u8>(address),
        2 => load_bits::<u16>(address),
        4 => load_bits::<u32>(address),
        _ => load_bits::<u64>(address),
    };
    scalar_type.value_from_bits(bits)
}

/// Reads the size of segment `segment` for a call in which several rows may
/// [share one size](KernelParams::next_n), or in which the sizes may be
/// [end positions](Flags::LENGTHS_ARE_ENDS). The result is not validated, so the caller must clamp it.
#[inline(always)]
pub fn derived_size(params: &KernelParams, segment: u64) -> i64 {
    // `next_n` consecutive rows share one size, which applies to the last of them. Each of these rows is one
    // key shorter than the next.
    let (next_n, mut size_index, mut later_rows) = (params.next_n, segment, 0);
    if next_n > 1 {
        (size_index, later_rows) = ((segment as u32 / next_n).into(), next_n - 1 - segment as u32 % next_n);
    }
    let size = (read_segment_scalar(&params.size, size_index).max(0) - i64::from(later_rows)).max(0);
    if params.flags.contains(Flags::LENGTHS_ARE_ENDS) {
        size - read_segment_scalar(&params.offsets, segment).max(0)
    } else {
        size
    }
}

/// Returns whether the call's sizes must be read with [`derived_size`]. Derived sizes count as an option, so
/// on a GPU `Segment::new` supports them only in the kernels with options and in the serving kernel.
#[inline(always)]
fn derives_sizes(params: &KernelParams) -> bool {
    params.next_n > 1 || params.flags.contains(Flags::LENGTHS_ARE_ENDS)
}

/// A segment's keys and output row, as seen by the threads that work on it.
#[derive(Clone, Copy, Debug)]
pub struct Segment<'p, K> {
    pub(crate) params: &'p KernelParams,
    /// The call's whole key buffer.
    pub(crate) keys: Global<K>,
    /// The position of the segment's keys within the key buffer.
    pub(crate) range: SegmentRange,
    /// The segment's index among all segments of the call.
    pub(crate) id: u64,
    /// The number of slots in the segment's output row, which is at most `k`.
    pub(crate) output_len: u32,
    /// The mask of the keys that may be selected. Only a window (see `Self::window`) can have one.
    pub(crate) mask: SegmentMask,
    /// The byte offset in shared memory of the list of selected indices. Only kernels with options have such
    /// a list, and they set this field themselves.
    pub(crate) list_offset: u32,
}

impl<'p, K: Key> Segment<'p, K> {
    /// Returns segment `segment` of the call. In a kernel with options, returns only the segment's
    /// [window](super::options).
    ///
    /// Each thread reads the segment's size, offset and `k` for itself. Nothing may write to these arguments
    /// while the call runs, because threads that read different values would wait at different barriers.
    ///
    /// # Safety
    ///
    /// `params` must describe live device memory, as the host guarantees when it launches a kernel. `segment`
    /// must be below the number of segments.
    #[inline(always)]
    pub unsafe fn new(params: &'p KernelParams, segment: u64) -> Self {
        let whole = Self::without_window(params, segment);
        if has_options(params) { whole.window() } else { whole }
    }

    /// Returns the whole segment `segment`, including any keys that an option forces into the result. In a
    /// kernel with options, [`new`](Self::new) leaves those keys out.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    pub unsafe fn without_window(params: &'p KernelParams, segment: u64) -> Self {
        #[cfg(any(feature = "options", feature = "serving", not(target_arch = "nvptx64")))]
        if derives_sizes(params) {
            return Self::with_derived_size(params, segment);
        }
        if params.flags.contains(Flags::HOST_CHECKED) {
            // This is the common case: the host knows the size and `k`, and has checked them. Sanitising the
            // arguments would take as long as selecting from a short segment.
            return Self::for_checked_call(params, segment);
        }
        // With this flag, the rows have a fixed stride, and only their 32-bit sizes come from device memory.
        if params.flags.contains(Flags::PADDED_ROWS) {
            // SAFETY: the host has checked that there is a size for each segment.
            let size = unsafe { Global::<u32>::new(params.size.address, params.size.len) }.load(segment);
            let is_negative = (size as i32) < 0 && params.size.element_type == ScalarType::I32;
            // Apart from its sizes, the call is like one that the host has checked.
            let mut padded = Self::for_checked_call(params, segment);
            padded.range.len = if is_negative { 0 } else { size.min(params.size.max as u32) };
            return padded;
        }
        // SAFETY: the host has checked the key buffer, and `segment_range` below clamps the segment to it.
        let keys = unsafe { Global::new(params.keys_in, params.keys_len) };
        let size = read_segment_scalar(&params.size, segment);
        let begin = read_segment_scalar(&params.offsets, segment);
        // The size argument holds the ends of the segments if the form is `SegmentForm::Windows`, which is
        // unrelated to a segment's window. For strided rows, `end` is ignored.
        let end = if params.segment_form == SegmentForm::Offsets {
            read_segment_scalar(&params.offsets, segment.wrapping_add(1))
        } else {
            size
        };
        let range = sanitize::segment_range(params, segment, size, begin, end);
        let output_len = sanitize::output_row_len(params, read_segment_scalar(&params.k, segment));
        Self { params, keys, range, id: segment, output_len, mask: SegmentMask::none(), list_offset: 0 }
    }

    /// Returns the whole segment `segment` like [`without_window`](Self::without_window), but supports
    /// [derived sizes](derived_size) even if the kernel was compiled without options. The auxiliary kernels
    /// that apply options before or after a selection use this constructor.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    pub unsafe fn for_any_call(params: &'p KernelParams, segment: u64) -> Self {
        if derives_sizes(params) {
            Self::with_derived_size(params, segment)
        } else {
            Self::without_window(params, segment)
        }
    }

    /// Returns segment `segment` of a call whose sizes must be read with [`derived_size`]. The segments of
    /// such a call are rows with a fixed stride.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply.
    #[inline(always)]
    unsafe fn with_derived_size(params: &'p KernelParams, segment: u64) -> Self {
        let (size, start) = (derived_size(params, segment), read_segment_scalar(&params.offsets, segment));
        let range = sanitize::strided_segment(params, segment, size, start);
        Self {
            range,
            output_len: sanitize::output_row_len(params, read_segment_scalar(&params.k, segment)),
            ..Self::for_checked_call(params, segment)
        }
    }

    /// Returns the whole segment `segment` of a call with [`Flags::HOST_CHECKED`], without loading or
    /// sanitising anything.
    ///
    /// # Safety
    ///
    /// The conditions of [`new`](Self::new) apply. If the call does not have [`Flags::HOST_CHECKED`], the
    /// caller must replace the segment's key range and output length before it relies on them.
    #[inline(always)]
    pub unsafe fn for_checked_call(params: &'p KernelParams, segment: u64) -> Self {
        let keys = Global::new(params.keys_in, params.keys_len);
        let first = segment.wrapping_mul(params.segment_stride);
        let range =
            SegmentRange { first, stride: params.key_element_stride, len: params.size.immediate as u32 };
        Self {
            params,
            keys,
            range,
            id: segment,
            output_len: params.k.immediate as u32,
            mask: SegmentMask::none(),
            list_offset: 0,
        }
    }

    /// Returns this segment with its start recomputed for a call that selects along an axis of a
    /// multi-dimensional array.
    #[inline(always)]
    pub fn along_axis(self, axis: AxisStrides) -> Self {
        // If no dimension follows the axis, the segments are ordinary rows, whose start is already correct.
        if axis.inner_size <= 1 {
            return self;
        }
        let range = SegmentRange { first: axis.first_key_offset(self.id), ..self.range };
        Self { range, ..self }
    }

    /// The number of words that [`store_to_shared`](Self::store_to_shared) writes.
    pub const SHARED_WORDS: u32 = 4;

    /// Saves the segment and the call's flags in shared memory, so that their registers are free to hold
    /// keys. Only one thread may call this function. [`load_from_shared`](Self::load_from_shared) restores
    /// the values.
    #[inline(always)]
    pub fn store_to_shared(&self, words: Shared<u64>) {
        words.store(0, self.range.first);
        words.store(1, self.range.stride);
        words.store(2, u64::from(self.range.len) << 32 | u64::from(self.output_len));
        words.store(3, self.params.flags.bits().into());
    }

    /// Loads the segment and the call's flags that [`store_to_shared`](Self::store_to_shared) has saved. Only
    /// the key range and the output length are saved, so the other fields are copied from `self`. A barrier
    /// must separate the store from this call.
    #[inline(always)]
    pub fn load_from_shared(&self, words: Shared<u64>) -> (Self, Flags) {
        let packed_lengths = words.load(2);
        let range = SegmentRange {
            first: words.load(0),
            stride: words.load(1),
            len: packed_lengths.wrapping_shr(32) as u32,
        };
        let flags = Flags::from_bits_retain(words.load(3) as u32);
        (Self { range, output_len: packed_lengths as u32, ..*self }, flags)
    }

    /// Returns the offset of the segment's row in each output, in elements.
    #[inline(always)]
    pub fn output_start(&self) -> u64 {
        self.id.wrapping_mul(self.params.output_pitch)
    }

    /// Returns the distance between consecutive output rows, in elements.
    #[inline(always)]
    pub fn output_pitch(&self) -> u64 {
        self.params.output_pitch
    }

    /// Returns the number of keys in the segment.
    #[inline(always)]
    pub fn len(&self) -> u32 {
        self.range.len
    }

    /// Returns whether the segment has no keys.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.range.len == 0
    }

    /// Returns the number of keys in the key buffer before the segment's first key. The result can be 0 for
    /// any empty segment, because sanitising resets the start of such a segment.
    #[inline(always)]
    pub fn start_in_buffer(&self) -> u64 {
        self.range.first / self.range.stride.max(1)
    }

    /// Returns the number of segments in the call.
    #[inline(always)]
    pub fn num_segments(&self) -> u32 {
        self.params.num_segments
    }

    /// Returns the number of slots in the segment's output row, which is at most `k`.
    #[inline(always)]
    pub fn output_len(&self) -> u32 {
        self.output_len
    }

    /// Returns the number of items to select: the smaller of the [output length](Self::output_len), which is
    /// normally `k`, and the segment's length.
    #[inline(always)]
    pub fn selected_count(&self) -> u32 {
        sanitize::selected_count(self.output_len, self.range.len)
    }

    /// Returns the flags of the call.
    #[inline(always)]
    pub fn flags(&self) -> Flags {
        self.params.flags
    }

    /// Returns whether the segment's keys are adjacent in memory.
    #[inline(always)]
    pub fn is_contiguous(&self) -> bool {
        self.range.stride == 1
    }

    /// Returns the device address of the segment's first key.
    #[inline(always)]
    pub fn address(&self) -> u64 {
        self.params.keys_in.wrapping_add(self.range.first.wrapping_mul(K::BYTES.into()))
    }

    /// Returns the segment's keys as an array, without applying any options. The segment must be
    /// [contiguous](Self::is_contiguous).
    #[inline(always)]
    pub fn keys(&self) -> Global<K> {
        self.keys.slice(self.range.first, self.range.len.into())
    }

    /// Loads key `index` and [applies the options](Self::apply_options), with a cache hint that the key will
    /// not be read again soon. `index` must be below the segment's length.
    #[inline(always)]
    pub fn load_key(&self, index: u32) -> K {
        self.apply_options(self.keys.load_once(self.range.element(index)), index)
    }

    /// Loads key `index`, [applies the options](Self::apply_options), and returns the ordered key. `index`
    /// must be below the segment's length.
    #[inline(always)]
    pub fn load_ordered(&self, index: u32, key_order: KeyOrder<K>) -> K::Ordered {
        key_order.ordered(self.apply_options(self.keys.load(self.range.element(index)), index))
    }

    /// Returns the number of keys from index `first` to the end of the segment, or 0 if `first` is past the
    /// end.
    #[inline(always)]
    pub fn remaining_from(&self, first: u32) -> u32 {
        self.range.len.saturating_sub(first)
    }
}
