//! The types of the payloads and indices that can be written with the selected keys.

use crate::memory::{HostMemory, Memory};

/// A value that is selected along with its key: any plain-old-data type of 1 to 16 bytes.
///
/// Every [`bytemuck::Pod`] type implements this trait, and the size is checked at compile time. For your own
/// type, use `#[repr(C)]` and `#[derive(bytemuck::Pod, bytemuck::Zeroable)]`.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a valid payload type",
    label = "not plain old data",
    note = "payloads are plain old data of 1 to 16 bytes: integers, floats, arrays of them, or a `repr(C)` \
            type that derives `bytemuck::Pod` and `bytemuck::Zeroable`",
    note = "for anything else select indices (`max_indices`, `max_keys_and_indices`) and look the values up"
)]
pub trait Payload: bytemuck::Pod {}
// Without this attribute, the compiler would report bytemuck's requirements instead of the notes above.
#[diagnostic::do_not_recommend]
impl<T: bytemuck::Pod> Payload for T {}

/// Returns the size of `V` in bytes. It is a compile error if the size is not between 1 and 16.
pub(crate) const fn payload_width<V: Payload>() -> usize {
    const {
        assert!(
            size_of::<V>() >= 1 && size_of::<V>() <= 16,
            "a payload has 1 to 16 bytes: for a wider one select indices (`max_indices`, \
             `max_keys_and_indices`) and look the values up, for an empty one select keys alone (`max_keys`)"
        );
    };
    size_of::<V>()
}

mod sealed {
    pub trait Sealed {}
}

/// A supported type for output indices: `u32`, `i32`, `u64`, `i64` or `usize`.
///
/// Indices are relative to the start of their segment, so they fit any of these types. They can only overflow
/// if you add [`index_offsets`](crate::Request::index_offsets) or a [page table](crate::Request::paged). In
/// that case the limit is 2^63 − 1, even for `u64`.
#[diagnostic::on_unimplemented(
    message = "indices cannot be written as `{Self}`",
    label = "not an index type",
    note = "give an output buffer of u32, i32, u64, i64 or usize; u32 holds every index, there are at most 2^31 - 1 keys in a row"
)]
pub trait Index: sealed::Sealed + bytemuck::Pod + Send + Sync {
    /// Wraps an output buffer of this type in an `IndexOut`, which can hold a buffer of any index type.
    #[doc(hidden)]
    #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
    fn to_index_out<'a, M: Memory>(view: M::ViewMut<'a, Self>) -> IndexOut<'a, M>;
    /// Converts the index to an `i64`. An unsigned value above `i64::MAX` wraps around.
    #[doc(hidden)]
    fn widen(self) -> i64;
    #[doc(hidden)]
    const IS_UNSIGNED: bool;
}

/// An index output whose type is only known at run time. A `u64` output is stored as `I64`, and so is a
/// `usize` output on a 64-bit target.
pub(crate) enum IndexOut<'a, M: Memory> {
    U32(M::ViewMut<'a, u32>),
    I32(M::ViewMut<'a, i32>),
    I64(M::ViewMut<'a, i64>),
}

impl<M: Memory> IndexOut<'_, M> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::U32(view) => M::view_mut_len::<u32>(view),
            Self::I32(view) => M::view_mut_len::<i32>(view),
            Self::I64(view) => M::view_mut_len::<i64>(view),
        }
    }
}

impl<'a> IndexOut<'a, HostMemory> {
    /// Returns a copy of the output that borrows its buffer, so that `self` can be used again afterwards.
    #[cfg(feature = "gpu")]
    pub(crate) fn reborrow(&mut self) -> IndexOut<'_, HostMemory> {
        match self {
            Self::U32(out) => IndexOut::U32(&mut **out),
            Self::I32(out) => IndexOut::I32(&mut **out),
            Self::I64(out) => IndexOut::I64(&mut **out),
        }
    }

    pub(crate) fn into_bytes(self) -> &'a mut [u8] {
        match self {
            Self::U32(out) => bytemuck::must_cast_slice_mut(out),
            Self::I32(out) => bytemuck::must_cast_slice_mut(out),
            Self::I64(out) => bytemuck::must_cast_slice_mut(out),
        }
    }
}

macro_rules! impl_index {
    ($($t:ty => $variant:ident),*) => {$(
        impl sealed::Sealed for $t {}
        impl Index for $t {
            #[allow(private_interfaces, reason = "only this crate uses this method of a sealed trait")]
            fn to_index_out<'a, M: Memory>(view: M::ViewMut<'a, Self>) -> IndexOut<'a, M> {
                IndexOut::$variant(M::cast_mut::<Self, _>(view))
            }
            fn widen(self) -> i64 {
                self as i64
            }
            const IS_UNSIGNED: bool = <$t>::MIN == 0;
        }
    )*};
}
impl_index!(u32 => U32, i32 => I32, u64 => I64, i64 => I64);
#[cfg(target_pointer_width = "64")]
impl_index!(usize => I64);
#[cfg(target_pointer_width = "32")]
impl_index!(usize => U32);
