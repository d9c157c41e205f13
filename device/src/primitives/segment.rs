//! One segment of a call: where its keys lie, how many of them are selected, and its row in the outputs.

use super::options::{SegmentMask, has_options};
use super::ordered_key::{Key, KeyOrder};
use crate::arch::Scalar;
use crate::arch::global::Global;
use crate::arch::shared::Shared;
use cluster_topk_abi::params::{AxisStrides, Flags, KernelParams, ScalarSource, ScalarType, SegmentForm};
use cluster_topk_abi::sanitize::{self, SegmentRange};

/// Reads a number that the call gives for segment `segment`: its size, its offset or its k. It can be any
/// number, and callers cut it to its valid range. Any thread.
#[inline(always)]
pub fn read_segment_scalar(source: &ScalarSource, segment: u64) -> i64 {
    match source.address_of(segment) {
        Some(address) => read_scalar(address, source.element_type),
        None => source.fallback_value(),
    }
}

/// Reads a number at an address of device memory. Any thread.
#[inline(always)]
pub fn read_scalar(address: u64, scalar: ScalarType) -> i64 {
    #[inline(always)]
    fn load_bits<T: Scalar>(address: u64) -> u64 {
        // SAFETY: the host checked that the buffer is aligned and as long as `ScalarSource::len` says, and
        // the address lies within it.
        unsafe { Global::<T>::new(address, 1) }.load(0).widen()
    }
    let bits = match scalar.bytes() {
        1 => load_bits::<u8>(address),
        2 => load_bits::<u16>(address),
        4 => load_bits::<u32>(address),
        _ => load_bits::<u64>(address),
    };
    scalar.value_from_bits(bits)
}

/// Reads the size of segment `segment`, which may be [shared](KernelParams::next_n), or an
/// [end](Flags::ENDS). It can be any number. Any thread.
#[inline(always)]
pub fn derived_size(params: &KernelParams, segment: u64) -> i64 {
    let (next_n, mut shared, mut fewer) = (params.next_n, segment, 0);
    if next_n > 1 {
        (shared, fewer) = ((segment as u32 / next_n).into(), next_n - 1 - segment as u32 % next_n);
    }
    let size = (read_segment_scalar(&params.size, shared).max(0) - i64::from(fewer)).max(0);
    if params.flags.contains(Flags::LENGTHS_ARE_ENDS) {
        size - read_segment_scalar(&params.offsets, segment).max(0)
    } else {
        size
    }
}

/// Whether [`derived_size`] is needed. To the host that is an option, so no plain kernel gets such a call.
#[inline(always)]
fn derives_sizes(params: &KernelParams) -> bool {
    params.next_n > 1 || params.flags.contains(Flags::LENGTHS_ARE_ENDS)
}

/// A segment, as the threads that work on it see it.
#[derive(Clone, Copy, Debug)]
pub struct Segment<'p, K> {
    pub(crate) params: &'p KernelParams,
    pub(crate) keys: Global<K>,
    pub(crate) range: SegmentRange,
    /// Its number among all segments.
    pub(crate) id: u64,
    /// Items of its output row: k, at most.
    pub(crate) output_len: u32,
    /// None, unless it is a window.
    pub(crate) mask: SegmentMask,
    /// Where its items are listed in shared memory, if the kernel has options. That kernel sets it.
    pub(crate) list_offset: u32,
}

impl<'p, K: Key> Segment<'p, K> {
    /// Segment `segment`, below the number of segments; its [window](super::options) if the kernel has
    /// options. Any thread.
    ///
    /// Every thread reads the segment's numbers for itself, and threads that disagree about them would wait
    /// at different barriers: nobody may write the sizes, offsets and ks of a call while it runs.
    ///
    /// # Safety
    ///
    /// The parameters describe live device memory: the promise that the host gave at the launch.
    #[inline(always)]
    pub unsafe fn new(params: &'p KernelParams, segment: u64) -> Self {
        let whole = Self::without_window(params, segment);
        if has_options(params) { whole.window() } else { whole }
    }

    /// [`new`](Self::new), whatever the options.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new).
    #[inline(always)]
    pub unsafe fn without_window(params: &'p KernelParams, segment: u64) -> Self {
        #[cfg(any(feature = "options", feature = "serving", not(target_arch = "nvptx64")))]
        if derives_sizes(params) {
            return Self::with_derived_size(params, segment);
        }
        if params.flags.contains(Flags::HOST_CHECKED) {
            // The common case, in which sanitizing would take as long as selecting from a short segment.
            return Self::for_checked_call(params, segment);
        }
        if params.flags.contains(Flags::PADDED_ROWS) {
            // SAFETY: the host checked that there is a size for each segment.
            let size = unsafe { Global::<u32>::new(params.size.address, params.size.len) }.load(segment);
            let is_negative = (size as i32) < 0 && params.size.element_type == ScalarType::I32;
            let mut padded = Self::for_checked_call(params, segment);
            padded.range.len = if is_negative { 0 } else { size.min(params.size.max as u32) };
            return padded;
        }
        // SAFETY: the range is cut to the buffer.
        let keys = unsafe { Global::new(params.keys_in, params.keys_len) };
        let size = read_segment_scalar(&params.size, segment);
        let begin = read_segment_scalar(&params.offsets, segment);
        // The sizes of windows are their ends.
        let end = if params.segment_form == SegmentForm::Offsets {
            read_segment_scalar(&params.offsets, segment.wrapping_add(1))
        } else {
            size
        };
        let range = sanitize::segment_range(params, segment, size, begin, end);
        let output_len = sanitize::output_row_len(params, read_segment_scalar(&params.k, segment));
        Self { params, keys, range, id: segment, output_len, mask: SegmentMask::none(), list_offset: 0 }
    }

    /// [`whole`](Self::whole) for the kernels that serve options around a plain one.
    ///
    /// # Safety
    ///
    /// As for [`new`](Self::new).
    #[inline(always)]
    pub unsafe fn for_any_call(params: &'p KernelParams, segment: u64) -> Self {
        if derives_sizes(params) {
            Self::with_derived_size(params, segment)
        } else {
            Self::without_window(params, segment)
        }
    }

    /// A strided row of a call that derives its sizes.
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

    /// [`new`](Self::new) for a call that is [`Flags::CHECKED`]. Any thread.
    ///
    /// # Safety
    ///
    /// As above, and the call is.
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

    /// The same segment as a line of an array along `axis`.
    #[inline(always)]
    pub fn along_axis(self, axis: AxisStrides) -> Self {
        if axis.inner_size <= 1 {
            return self;
        }
        let range = SegmentRange { first: axis.first_key_offset(self.id), ..self.range };
        Self { range, ..self }
    }

    /// The number of elements that [`store`](Self::store) takes.
    pub const SHARED_WORDS: u32 = 4;

    /// Stores the segment in shared memory, from where [`load`](Self::load) gets it: registers are scarce
    /// while keys are held. One thread.
    #[inline(always)]
    pub fn store_to_shared(&self, words: Shared<u64>) {
        words.store(0, self.range.first);
        words.store(1, self.range.stride);
        words.store(2, u64::from(self.range.len) << 32 | u64::from(self.output_len));
        words.store(3, self.params.flags.bits().into());
    }

    /// Loads the same segment as [`store`](Self::store) has stored it, and the flags of the call. Any thread,
    /// after a barrier.
    #[inline(always)]
    pub fn load_from_shared(&self, words: Shared<u64>) -> (Self, Flags) {
        let sizes = words.load(2);
        let range =
            SegmentRange { first: words.load(0), stride: words.load(1), len: sizes.wrapping_shr(32) as u32 };
        let flags = Flags::from_bits_retain(words.load(3) as u32);
        (Self { range, output_len: sizes as u32, ..*self }, flags)
    }

    /// The first element of its row in every output.
    #[inline(always)]
    pub fn output_start(&self) -> u64 {
        self.id.wrapping_mul(self.params.output_pitch)
    }

    /// The distance between two output rows.
    #[inline(always)]
    pub fn output_pitch(&self) -> u64 {
        self.params.output_pitch
    }

    /// The number of its keys.
    #[inline(always)]
    pub fn len(&self) -> u32 {
        self.range.len
    }

    /// Whether it has no keys.
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.range.len == 0
    }

    /// The number of its first key, if the keys of the buffer are numbered from its front; 0 if it is empty.
    #[inline(always)]
    pub fn start_in_buffer(&self) -> u64 {
        self.range.first / self.range.stride.max(1)
    }

    /// The number of all segments.
    #[inline(always)]
    pub fn num_segments(&self) -> u32 {
        self.params.num_segments
    }

    /// The items of its output row: k, at most.
    #[inline(always)]
    pub fn output_len(&self) -> u32 {
        self.output_len
    }

    /// The number of items that are selected: min(k, length).
    #[inline(always)]
    pub fn selected_count(&self) -> u32 {
        sanitize::selected_count(self.output_len, self.range.len)
    }

    /// The flags of the call.
    #[inline(always)]
    pub fn flags(&self) -> Flags {
        self.params.flags
    }

    /// Whether its keys are adjacent in memory.
    #[inline(always)]
    pub fn is_contiguous(&self) -> bool {
        self.range.stride == 1
    }

    /// The address of its first key.
    #[inline(always)]
    pub fn address(&self) -> u64 {
        self.params.keys_in.wrapping_add(self.range.first.wrapping_mul(K::BYTES.into()))
    }

    /// Its keys, which are contiguous.
    #[inline(always)]
    pub fn keys(&self) -> Global<K> {
        self.keys.slice(self.range.first, self.range.len.into())
    }

    /// Loads key `index`, below the length, which is not needed again soon. Any thread.
    #[inline(always)]
    pub fn load_key(&self, index: u32) -> K {
        self.apply_options(self.keys.load_once(self.range.element(index)), index)
    }

    /// Loads the ordered key of key `index`, below the length. Any thread.
    #[inline(always)]
    pub fn load_ordered(&self, index: u32, key_order: KeyOrder<K>) -> K::Ordered {
        key_order.ordered(self.apply_options(self.keys.load(self.range.element(index)), index))
    }

    /// The number of keys from `first` on.
    #[inline(always)]
    pub fn remaining_from(&self, first: u32) -> u32 {
        self.range.len.saturating_sub(first)
    }
}
