//! Loads, stores and atomic operations on global memory.

use super::access::{AccessIn, GlobalSpace, LoadOnce, PredicatedLoad};
#[cfg(feature = "bounded-waits")]
use super::timeout::Timeout;
use crate::arch::{Scalar, Vec16};
use core::arch::asm;
use core::fmt;
use core::marker::PhantomData;

/// A handle to an array in global memory.
pub struct Global<T> {
    address: u64,
    len: u64,
    marker: PhantomData<T>,
}

impl<T> Clone for Global<T> {
    #[inline(always)]
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for Global<T> {}
impl<T> fmt::Debug for Global<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Global").finish_non_exhaustive()
    }
}

impl<T: Scalar> Global<T> {
    /// Returns a handle to the `len` elements at `address`.
    ///
    /// Creating a handle accesses no memory, and only the emulator checks indices against the length. Code
    /// that has no length at hand passes `u64::MAX`.
    ///
    /// # Safety
    ///
    /// Every element that is accessed must be in this GPU's memory for as long as the kernel runs, and
    /// `address` must be a multiple of the element size. All code that uses this handle, or a handle derived
    /// from it, must:
    ///
    /// * keep its indices below the length;
    /// * separate each write from conflicting accesses by other threads, either with a block or cluster
    ///   barrier, or with fences and atomic operations. Atomic operations do not conflict with each other if
    ///   their scope covers the threads involved.
    #[inline(always)]
    pub unsafe fn new(address: u64, len: u64) -> Self {
        Self { address, len, marker: PhantomData }
    }

    /// Returns the number of elements.
    #[inline(always)]
    pub fn len(self) -> u64 {
        self.len
    }

    /// Returns whether the array has no elements.
    #[inline(always)]
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// Returns the `len` elements that begin at element `start`. The result may extend past the end of this
    /// array, but the elements there must not be accessed.
    #[inline(always)]
    pub fn slice(self, start: u64, len: u64) -> Self {
        Self { address: self.address(start), len, marker: PhantomData }
    }

    /// Reinterprets the array's bytes as elements of type `U`. The array must be aligned for `U`.
    #[inline(always)]
    pub fn cast<U: Scalar>(self) -> Global<U> {
        let len = self.len.wrapping_mul(T::BYTES.into()) / u64::from(U::BYTES);
        Global { address: self.address, len, marker: PhantomData }
    }

    /// Returns the number of elements from the start of the array to the first 16-byte aligned address. The
    /// result is at most 15, and may exceed the length.
    #[inline(always)]
    pub fn elements_to_align16(self) -> u32 {
        ((self.address as u32).wrapping_neg() & 15) / T::BYTES
    }

    #[inline(always)]
    pub(super) fn address(self, index: u64) -> u64 {
        self.address.wrapping_add(index.wrapping_mul(u64::from(T::BYTES)))
    }

    /// Loads element `index` (PTX `ld.global`).
    #[inline(always)]
    pub fn load(self, index: u64) -> T {
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe { <T as AccessIn<GlobalSpace>>::load(self.address(index)) }
    }

    /// Loads element `index` with a cache hint that it will not be read again (PTX
    /// `ld.global.L1::no_allocate`; PTX ISA 7.4).
    #[inline(always)]
    pub fn load_once(self, index: u64) -> T {
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe { <T as LoadOnce>::load_once(self.address(index)) }
    }

    /// Loads element `index` like [`load_once`](Self::load_once) if `position < end`, and otherwise returns
    /// `fallback`. `position` and `end` only form the condition, so `position` need not equal `index`. The
    /// load is predicated, so it needs no branch.
    #[inline(always)]
    pub fn load_once_if_below(self, index: u64, position: u32, end: u32, fallback: T) -> T {
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            <T as PredicatedLoad<GlobalSpace>>::load_if_below(self.address(index), position, end, fallback)
        }
    }

    /// Prefetches element `index` into the caches (PTX `prefetch.global.L1`).
    #[inline(always)]
    pub fn prefetch(self, index: u64) {
        // SAFETY: the instruction is only a hint, and the address is within the array.
        unsafe {
            asm!("prefetch.global.L1 [{}];", in(reg64) self.address(index), options(nostack, preserves_flags))
        }
    }

    /// Stores `value` in element `index` (PTX `st.global`).
    #[inline(always)]
    pub fn store(self, index: u64, value: T) {
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe { <T as AccessIn<GlobalSpace>>::store(self.address(index), value) }
    }

    /// Stores `value` in element `index` if `condition` is true (PTX `st.global`). The store is predicated,
    /// so it needs no branch.
    #[inline(always)]
    pub fn store_if(self, index: u32, condition: bool, value: T) {
        macro_rules! store {
            ($type:ident, $class:ident) => {
                asm!(
                    "{{",
                    ".reg .pred wanted;",
                    ".reg .b64 address;",
                    "setp.ne.u32 wanted, {}, 0;",
                    "mad.wide.u32 address, {}, {}, {};",
                    concat!("@wanted st.global.", stringify!($type), " [address], {};"),
                    "}}",
                    in(reg32) u32::from(condition),
                    in(reg32) index,
                    const T::BYTES,
                    in(reg64) self.address(0),
                    in($class) value.widen() as $type,
                    options(nostack, preserves_flags)
                )
            };
        }
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            match T::BYTES {
                1 => store!(u8, reg16),
                2 => store!(u16, reg16),
                4 => store!(u32, reg32),
                _ => store!(u64, reg64),
            }
        }
    }

    /// Loads the 16 bytes that start at element `index`, which must be 16-byte aligned (PTX
    /// `ld.global.v4.u32`).
    #[inline(always)]
    pub fn load16(self, index: u64) -> Vec16 {
        let (a, b, c, d);
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!("ld.global.v4.u32 {{{}, {}, {}, {}}}, [{}];", out(reg32) a, out(reg32) b,
                 out(reg32) c, out(reg32) d, in(reg64) self.address(index),
                 options(pure, readonly, nostack, preserves_flags));
        }
        Vec16([a, b, c, d])
    }

    /// Loads the 16 bytes that start at element `index`, with a cache hint that they will not be read again
    /// (PTX `ld.global.L1::no_allocate.v4.u32`; PTX ISA 7.4). The element must be 16-byte aligned.
    #[inline(always)]
    pub fn load16_once(self, index: u64) -> Vec16 {
        let (a, b, c, d);
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!("ld.global.L1::no_allocate.v4.u32 {{{}, {}, {}, {}}}, [{}];", out(reg32) a, out(reg32) b,
                 out(reg32) c, out(reg32) d, in(reg64) self.address(index),
                 options(pure, readonly, nostack, preserves_flags));
        }
        Vec16([a, b, c, d])
    }

    /// Loads 16 bytes like [`load16_once`](Self::load16_once) if `position < end`, and otherwise returns
    /// zeros. `position` and `end` only form the condition. The load is predicated, so it needs no branch.
    #[inline(always)]
    pub fn load16_once_if_below(self, index: u64, position: u32, end: u32) -> Vec16 {
        let [mut a, mut b, mut c, mut d] = [0; 4];
        // The `asm!` is not `pure`. Otherwise the compiler could move the load down to the first use of its
        // result, and the load would start only after the thread has waited for an earlier load.
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!(
                "{{",
                ".reg .pred below;",
                "setp.lt.u32 below, {}, {};",
                "@below ld.global.L1::no_allocate.v4.u32 {{{}, {}, {}, {}}}, [{}];",
                "}}",
                in(reg32) position, in(reg32) end,
                inout(reg32) a, inout(reg32) b, inout(reg32) c, inout(reg32) d,
                in(reg64) self.address(index),
                options(readonly, nostack, preserves_flags)
            );
        }
        Vec16([a, b, c, d])
    }

    /// Loads 16 bytes into `vector` like [`load16_once`](Self::load16_once) if `position < end`, and
    /// otherwise leaves `vector` unchanged. In a loop, this saves the instructions with which
    /// [`load16_once_if_below`](Self::load16_once_if_below) zeroes its result. In both functions, the load
    /// starts at the call, because the `asm!` is not `pure`.
    #[inline(always)]
    pub fn reload16_if_below(self, index: u64, position: u32, end: u32, vector: &mut Vec16) {
        let [a, b, c, d] = &mut vector.0;
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!(
                "{{",
                ".reg .pred below;",
                "setp.lt.u32 below, {}, {};",
                "@below ld.global.L1::no_allocate.v4.u32 {{{}, {}, {}, {}}}, [{}];",
                "}}",
                in(reg32) position, in(reg32) end,
                inout(reg32) *a, inout(reg32) *b, inout(reg32) *c, inout(reg32) *d,
                in(reg64) self.address(index),
                options(readonly, nostack, preserves_flags)
            );
        }
    }
}

impl Global<u32> {
    /// Loads element `index` if `condition` is true, and otherwise returns `fallback` (PTX `ld.global`). The
    /// load is predicated, so it needs no branch.
    ///
    /// The load is *eager*: it starts at this call, so its latency overlaps with the code that follows. The
    /// `asm!` is not `pure`, which stops the compiler from moving the load down to the first use of its
    /// result.
    #[inline(always)]
    pub fn load_eagerly_if(self, index: u32, condition: bool, mut fallback: u32) -> u32 {
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!(
                "{{",
                ".reg .pred wanted;",
                ".reg .b64 address;",
                "setp.ne.u32 wanted, {}, 0;",
                "mad.wide.u32 address, {}, 4, {};",
                "@wanted ld.global.u32 {}, [address];",
                "}}",
                in(reg32) u32::from(condition),
                in(reg32) index,
                in(reg64) self.address(0),
                inout(reg32) fallback,
                options(readonly, nostack, preserves_flags)
            );
        }
        fallback
    }
}

/// Relaxed atomic operations whose scope is the whole GPU.
impl Global<u32> {
    /// Atomically adds `value` to element `index`, at GPU scope (PTX `red.relaxed.gpu.global.add.u32`).
    #[inline(always)]
    pub fn add_in_grid(self, index: u64, value: u32) {
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!("red.relaxed.gpu.global.add.u32 [{}], {};", in(reg64) self.address(index), in(reg32) value,
                 options(nostack, preserves_flags));
        }
    }

    /// Atomically adds `value` to element `index`, at GPU scope, and returns the previous value (PTX
    /// `atom.relaxed.gpu.global.add.u32`).
    #[inline(always)]
    pub fn fetch_add_in_grid(self, index: u64, value: u32) -> u32 {
        let old;
        // SAFETY: the conditions of `Global::new` cover this access.
        unsafe {
            asm!("atom.relaxed.gpu.global.add.u32 {}, [{}], {};", out(reg32) old, in(reg64) self.address(index),
                 in(reg32) value, options(nostack, preserves_flags));
        }
        old
    }

    /// Polls element `index` until `is_done` accepts its value, and returns that value (PTX
    /// `ld.relaxed.gpu.global.u32`). The blocks that this thread waits for must already be running. The loads
    /// are relaxed, so this thread needs a fence before it reads other data that those blocks wrote.
    ///
    /// On a GPU, the feature `bounded-waits` makes this function trap after ten seconds, so that the launch
    /// fails instead of hanging.
    #[inline(always)]
    pub fn wait_until(self, index: u64, is_done: impl Fn(u32) -> bool) -> u32 {
        #[cfg(feature = "bounded-waits")]
        let timeout = Timeout::new();
        loop {
            let value: u32;
            // SAFETY: the conditions of `Global::new` cover this access.
            unsafe {
                asm!("ld.relaxed.gpu.global.u32 {}, [{}];", out(reg32) value, in(reg64) self.address(index),
                     options(nostack, preserves_flags));
            }
            if is_done(value) {
                return value;
            }
            #[cfg(feature = "bounded-waits")]
            timeout.check();
        }
    }
}
