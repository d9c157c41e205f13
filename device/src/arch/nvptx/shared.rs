//! This block's shared memory.
//!
//! All shared memory is dynamic, because Rust cannot declare static shared memory. Offsets are in bytes from
//! the start of the block's dynamic shared memory.

use super::access::{AccessIn, PredicatedLoad, SharedSpace};
use crate::arch::{Scalar, Vec16};
use core::arch::asm;
use core::fmt;
use core::marker::PhantomData;

/// The alignment of the start of dynamic shared memory, in bytes.
pub const BASE_ALIGN: u32 = 128;

/// A type that exists only to request [`BASE_ALIGN`] for the start of dynamic shared memory.
#[repr(align(128))]
struct AlignedBase(#[allow(dead_code)] [u8; 128]);

/// Returns the 32-bit `.shared` address at which dynamic shared memory starts (PTX `cvta.to.shared.u64`).
#[inline(always)]
fn base_address() -> u32 {
    let generic_address = core::intrinsics::gpu::gpu_launch_sized_workgroup_mem::<AlignedBase>().addr();
    let address: u64;
    // SAFETY: the instruction only converts an address, and accesses no memory.
    unsafe {
        asm!("cvta.to.shared.u64 {}, {};", out(reg64) address, in(reg64) generic_address,
             options(pure, nomem, nostack, preserves_flags));
    }
    // Every `.shared` address is below 2^32, so no bits are lost.
    address as u32
}

/// A handle to an array in this block's shared memory.
pub struct Shared<T> {
    address: u32,
    len: u32,
    marker: PhantomData<T>,
}

impl<T> Clone for Shared<T> {
    #[inline(always)]
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for Shared<T> {}
impl<T> fmt::Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

impl<T: Scalar> Shared<T> {
    /// Returns a handle to the `len` elements that start `offset` bytes into dynamic shared memory.
    ///
    /// # Safety
    ///
    /// The launch must provide these bytes, and `offset` must be a multiple of the element size. All code
    /// that uses this handle, or a handle derived from it, must:
    ///
    /// * keep its indices below the length;
    /// * read only elements that have been written;
    /// * use a barrier to separate each write from conflicting accesses by other threads. Atomic operations
    ///   do not conflict with each other if their scope covers the threads involved.
    #[inline(always)]
    pub unsafe fn carve(offset: u32, len: u32) -> Self {
        Self { address: base_address().wrapping_add(offset), len, marker: PhantomData }
    }

    /// Returns the number of elements.
    #[inline(always)]
    pub fn len(self) -> u32 {
        self.len
    }

    /// Returns whether the array has no elements.
    #[inline(always)]
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// Returns the `len` elements that begin at element `start`. `start + len` must not exceed the array's
    /// length. The address wraps around, so a negative `start` in two's complement moves a slice back within
    /// the array that it was taken from. The emulator rejects a negative `start`.
    #[inline(always)]
    pub fn slice(self, start: u32, len: u32) -> Self {
        Self { address: self.address(start), len, marker: PhantomData }
    }

    /// Reinterprets the array's bytes as elements of type `U`. The array must be aligned for `U`.
    #[inline(always)]
    pub fn cast<U: Scalar>(self) -> Shared<U> {
        Shared { address: self.address, len: self.len.wrapping_mul(T::BYTES) / U::BYTES, marker: PhantomData }
    }

    /// Returns the `.shared` address of element `index`.
    #[inline(always)]
    pub(super) fn address(self, index: u32) -> u32 {
        self.address.wrapping_add(index.wrapping_mul(T::BYTES))
    }

    /// Loads element `index` (PTX `ld.shared`).
    #[inline(always)]
    pub fn load(self, index: u32) -> T {
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe { <T as AccessIn<SharedSpace>>::load(self.address(index)) }
    }

    /// Loads element `index` if `position < end`, and otherwise returns `fallback`. `position` and `end` only
    /// form the condition, so `position` need not equal `index`. The load is predicated, so it needs no
    /// branch.
    #[inline(always)]
    pub fn load_if_below(self, index: u32, position: u32, end: u32, fallback: T) -> T {
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe {
            <T as PredicatedLoad<SharedSpace>>::load_if_below(self.address(index), position, end, fallback)
        }
    }

    /// Stores `value` in element `index` (PTX `st.shared`).
    #[inline(always)]
    pub fn store(self, index: u32, value: T) {
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe { <T as AccessIn<SharedSpace>>::store(self.address(index), value) }
    }

    /// Appends `value` to a list if `value <= max`, and otherwise does nothing. This handle is the list's
    /// write cursor: the value is stored in element 0, and the handle then advances by `step` elements.
    ///
    /// The last argument is a pair `(flags, flag)`. If the value is appended, the function also executes
    /// `*flags |= flag`, so that the caller can tell which of its values are in the list.
    ///
    /// The instructions are predicated, so they need no branch.
    #[inline(always)]
    pub fn append_if_at_most(&mut self, value: T, max: T, step: u32, flags_and_flag: (&mut u32, u32)) {
        let step = step.wrapping_mul(T::BYTES);
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe { T::append_if_at_most(value, max, &mut self.address, step, flags_and_flag) };
    }

    /// Returns a handle that starts where `self` or `last` starts, whichever address is lower. This keeps a
    /// [write cursor](Self::append_if_at_most) from advancing past `last`.
    #[inline(always)]
    pub fn clamp_start(self, last: Self) -> Self {
        Self { address: self.address.min(last.address), ..last }
    }

    /// Loads the 16 bytes that start at element `index`, which must be 16-byte aligned (PTX
    /// `ld.shared.v4.u32`).
    #[inline(always)]
    pub fn load16(self, index: u32) -> Vec16 {
        let (a, b, c, d);
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe {
            asm!("ld.shared.v4.u32 {{{}, {}, {}, {}}}, [{}];", out(reg32) a, out(reg32) b, out(reg32) c, out(reg32) d,
                 in(reg32) self.address(index), options(pure, readonly, nostack, preserves_flags));
        }
        Vec16([a, b, c, d])
    }

    /// Stores 16 bytes starting at element `index`, which must be 16-byte aligned (PTX `st.shared.v4.u32`).
    #[inline(always)]
    pub fn store16(self, index: u32, Vec16([a, b, c, d]): Vec16) {
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe {
            asm!("st.shared.v4.u32 [{}], {{{}, {}, {}, {}}};", in(reg32) self.address(index), in(reg32) a,
                 in(reg32) b, in(reg32) c, in(reg32) d, options(nostack, preserves_flags));
        }
    }

    /// Returns a handle to the array at the same offset in the shared memory of the cluster's block `rank`
    /// (PTX `mapa.shared::cluster.u32`; sm_90, PTX ISA 7.8).
    ///
    /// # Safety
    ///
    /// `rank` must be below the cluster's width. Block `rank` must have started before the first access
    /// through the handle, which a cluster barrier can ensure. It must not exit before the last access.
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub unsafe fn map_to_rank(self, rank: u32) -> super::cluster::ClusterShared<T> {
        super::cluster::ClusterShared::map(self.address, rank)
    }
}

impl Shared<u16> {
    /// Uses this handle as a write cursor that moves backwards. If `condition` is not 0, moves the handle
    /// back by one element, and stores the low 16 bits of `value` there (PTX `st.shared.u16`). The handle
    /// must be a [slice](Self::slice) of an array that includes that element.
    ///
    /// The instructions are predicated, so they need no branch.
    #[inline(always)]
    pub fn prepend_if(&mut self, condition: u32, value: u32) {
        // SAFETY: the element before this handle belongs to the array from which the handle was sliced, so
        // the conditions of `Shared::carve` for that array cover this access.
        unsafe {
            asm!(
                "{{",
                ".reg .pred wanted;",
                "setp.ne.u32 wanted, {condition}, 0;",
                "@wanted sub.u32 {address}, {address}, 2;",
                "@wanted st.shared.u16 [{address}], {value};",
                "}}",
                condition = in(reg32) condition,
                address = inout(reg32) self.address,
                value = in(reg32) value,
                options(nostack, preserves_flags)
            );
        }
    }
}

/// Relaxed atomic operations. Each operation is atomic only among the threads of its scope, which is part of
/// the instruction.
///
/// `AtomicU32` is not used because it compiles to slower instructions, whose *generic* addresses may refer to
/// any kind of memory.
impl Shared<u32> {
    /// Atomically adds `value` to element `index`, at block scope (PTX `red.relaxed.cta.shared.add.u32`).
    #[inline(always)]
    pub fn add(self, index: u32, value: u32) {
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe {
            asm!("red.relaxed.cta.shared.add.u32 [{}], {};", in(reg32) self.address(index), in(reg32) value,
                 options(nostack, preserves_flags));
        }
    }

    /// Atomically adds `value` to element `index`, at cluster scope (PTX
    /// `red.relaxed.cluster.shared.add.u32`; sm_90, PTX ISA 7.8).
    #[cfg(feature = "cluster")]
    #[inline(always)]
    pub fn add_in_cluster(self, index: u32, value: u32) {
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe {
            asm!("red.relaxed.cluster.shared.add.u32 [{}], {};", in(reg32) self.address(index), in(reg32) value,
                 options(nostack, preserves_flags));
        }
    }

    /// Atomically adds `value` to element `index`, at block scope, and returns the previous value (PTX
    /// `atom.relaxed.cta.shared.add.u32`).
    #[inline(always)]
    pub fn fetch_add(self, index: u32, value: u32) -> u32 {
        let old: u32;
        // SAFETY: the conditions of `Shared::carve` cover this access.
        unsafe {
            asm!("atom.relaxed.cta.shared.add.u32 {}, [{}], {};", out(reg32) old, in(reg32) self.address(index),
                 in(reg32) value, options(nostack, preserves_flags));
        }
        old
    }
}
