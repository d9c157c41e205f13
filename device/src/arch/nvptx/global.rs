//! Global memory.

use super::access::{AccessIn, GlobalSpace, LoadOnce, PredicatedLoad};
#[cfg(feature = "bounded-waits")]
use super::timeout::Timeout;
use crate::arch::{Scalar, Vec16};
use core::arch::asm;
use core::fmt;
use core::marker::PhantomData;

/// An array in global memory.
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
    /// The `len` elements at `address`. Any thread.
    ///
    /// # Safety
    ///
    /// The elements lie in memory of this GPU for as long as the kernel runs, and `address` is a multiple of
    /// the element's size. Whoever uses the handle, or one made from it, keeps indices below its length
    /// and separates a write from conflicting accesses by other threads by a barrier of their block or
    /// cluster (atomic operations at a scope that covers the threads do not conflict with each other).
    #[inline(always)]
    pub unsafe fn new(address: u64, len: u64) -> Self {
        Self { address, len, marker: PhantomData }
    }

    /// How many elements.
    #[inline(always)]
    pub fn len(self) -> u64 {
        self.len
    }

    /// Whether there are none.
    #[inline(always)]
    pub fn is_empty(self) -> bool {
        self.len == 0
    }

    /// The `len` elements from `start` on; `start + len` is at most the length.
    #[inline(always)]
    pub fn slice(self, start: u64, len: u64) -> Self {
        Self { address: self.address(start), len, marker: PhantomData }
    }

    /// The same bytes as elements of another width; the address is a multiple of it.
    #[inline(always)]
    pub fn cast<U: Scalar>(self) -> Global<U> {
        let len = self.len.wrapping_mul(T::BYTES.into()) / u64::from(U::BYTES);
        Global { address: self.address, len, marker: PhantomData }
    }

    /// How many elements lie before the first whose address is a multiple of 16; at most 15.
    #[inline(always)]
    pub fn elements_to_align16(self) -> u32 {
        ((self.address as u32).wrapping_neg() & 15) / T::BYTES
    }

    #[inline(always)]
    pub(super) fn address(self, index: u64) -> u64 {
        self.address.wrapping_add(index.wrapping_mul(u64::from(T::BYTES)))
    }

    /// Element `index`: PTX `ld.global`. Any thread.
    #[inline(always)]
    pub fn load(self, index: u64) -> T {
        // SAFETY: the promise made with the handle.
        unsafe { <T as AccessIn<GlobalSpace>>::load(self.address(index)) }
    }

    /// Element `index`, wanted once: PTX `ld.global.L1::no_allocate` (PTX ISA 7.4). Any thread.
    #[inline(always)]
    pub fn load_once(self, index: u64) -> T {
        // SAFETY: the promise made with the handle.
        unsafe { <T as LoadOnce>::load_once(self.address(index)) }
    }

    /// [`load_once`](Self::load_once) of element `index` where `position` < `end`, else `otherwise`, without
    /// a branch. Any thread.
    #[inline(always)]
    pub fn load_once_if_below(self, index: u64, position: u32, end: u32, otherwise: T) -> T {
        // SAFETY: the promise made with the handle.
        unsafe {
            <T as PredicatedLoad<GlobalSpace>>::load_if_below(self.address(index), position, end, otherwise)
        }
    }

    /// Asks for element `index` to be brought to the caches: PTX `prefetch.global.L1`. Any thread.
    #[inline(always)]
    pub fn prefetch(self, index: u64) {
        // SAFETY: a hint, for an address that the handle covers.
        unsafe {
            asm!("prefetch.global.L1 [{}];", in(reg64) self.address(index), options(nostack, preserves_flags))
        }
    }

    /// Sets element `index`: PTX `st.global`. Any thread.
    #[inline(always)]
    pub fn store(self, index: u64, value: T) {
        // SAFETY: the promise made with the handle.
        unsafe { <T as AccessIn<GlobalSpace>>::store(self.address(index), value) }
    }

    /// Sets element `index` if that `is_wanted`, without a branch: PTX `st.global`. Any thread.
    #[inline(always)]
    pub fn store_if(self, index: u32, is_wanted: bool, value: T) {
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
                    in(reg32) u32::from(is_wanted),
                    in(reg32) index,
                    const T::BYTES,
                    in(reg64) self.address(0),
                    in($class) value.widen() as $type,
                    options(nostack, preserves_flags)
                )
            };
        }
        // SAFETY: the promise made with the handle.
        unsafe {
            match T::BYTES {
                1 => store!(u8, reg16),
                2 => store!(u16, reg16),
                4 => store!(u32, reg32),
                _ => store!(u64, reg64),
            }
        }
    }

    /// The 16 bytes that start at element `index`, whose address is a multiple of 16: PTX `ld.global.v4.u32`.
    /// Any thread.
    #[inline(always)]
    pub fn load16(self, index: u64) -> Vec16 {
        let (a, b, c, d);
        // SAFETY: the promise made with the handle.
        unsafe {
            asm!("ld.global.v4.u32 {{{}, {}, {}, {}}}, [{}];", out(reg32) a, out(reg32) b,
                 out(reg32) c, out(reg32) d, in(reg64) self.address(index),
                 options(pure, readonly, nostack, preserves_flags));
        }
        Vec16([a, b, c, d])
    }

    /// The 16 bytes that start at element `index`, whose address is a multiple of 16, wanted once: PTX
    /// `ld.global.L1::no_allocate.v4.u32` (PTX ISA 7.4). Any thread.
    #[inline(always)]
    pub fn load16_once(self, index: u64) -> Vec16 {
        let (a, b, c, d);
        // SAFETY: the promise made with the handle.
        unsafe {
            asm!("ld.global.L1::no_allocate.v4.u32 {{{}, {}, {}, {}}}, [{}];", out(reg32) a, out(reg32) b,
                 out(reg32) c, out(reg32) d, in(reg64) self.address(index),
                 options(pure, readonly, nostack, preserves_flags));
        }
        Vec16([a, b, c, d])
    }

    /// [`load16_once`](Self::load16_once) where `position` < `end`, else zeros, without a branch. The
    /// compiler does not move it to where it is used, behind the wait for an earlier load. Any thread.
    #[inline(always)]
    pub fn load16_once_if_below(self, index: u64, position: u32, end: u32) -> Vec16 {
        let [mut a, mut b, mut c, mut d] = [0; 4];
        // SAFETY: the promise made with the handle.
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

    /// The same, but a `vector` that is not loaded keeps its value. That spares a loop the zeros.
    #[inline(always)]
    pub fn reload16_if_below(self, index: u64, position: u32, end: u32, vector: &mut Vec16) {
        let [a, b, c, d] = &mut vector.0;
        // SAFETY: the promise made with the handle.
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
    /// Element `index` if it `is_wanted`, else `otherwise`, without a branch: PTX `ld.global`. The compiler
    /// does not move it to where it is used. Any thread.
    #[inline(always)]
    pub fn load_eagerly_if(self, index: u32, is_wanted: bool, mut otherwise: u32) -> u32 {
        // SAFETY: the promise made with the handle.
        unsafe {
            asm!(
                "{{",
                ".reg .pred wanted;",
                ".reg .b64 address;",
                "setp.ne.u32 wanted, {}, 0;",
                "mad.wide.u32 address, {}, 4, {};",
                "@wanted ld.global.u32 {}, [address];",
                "}}",
                in(reg32) u32::from(is_wanted),
                in(reg32) index,
                in(reg64) self.address(0),
                inout(reg32) otherwise,
                options(readonly, nostack, preserves_flags)
            );
        }
        otherwise
    }
}

/// Relaxed atomic operations among all threads of the GPU.
impl Global<u32> {
    /// Adds to element `index`, as one step for the GPU's threads: PTX `red.relaxed.gpu.global.add.u32`. Any
    /// thread.
    #[inline(always)]
    pub fn add_in_grid(self, index: u64, value: u32) {
        // SAFETY: the promise made with the handle.
        unsafe {
            asm!("red.relaxed.gpu.global.add.u32 [{}], {};", in(reg64) self.address(index), in(reg32) value,
                 options(nostack, preserves_flags));
        }
    }

    /// [`Self::add_in_grid`] that gives what was there: PTX `atom.relaxed.gpu.global.add.u32`. Any thread.
    #[inline(always)]
    pub fn fetch_add_in_grid(self, index: u64, value: u32) -> u32 {
        let old;
        // SAFETY: the promise made with the handle.
        unsafe {
            asm!("atom.relaxed.gpu.global.add.u32 {}, [{}], {};", out(reg32) old, in(reg64) self.address(index),
                 in(reg32) value, options(nostack, preserves_flags));
        }
        old
    }

    /// Loads element `index` again and again until its value has `passed`, and returns that: PTX
    /// `ld.relaxed.gpu.global.u32`. Any thread. The blocks that it waits for must be running.
    ///
    /// With the feature `bounded-waits` it gives up after ten seconds, by PTX `trap`: the launch fails, and
    /// does not hang.
    #[inline(always)]
    pub fn wait_until(self, index: u64, passed: impl Fn(u32) -> bool) -> u32 {
        #[cfg(feature = "bounded-waits")]
        let timeout = Timeout::new();
        loop {
            let value: u32;
            // SAFETY: the promise made with the handle.
            unsafe {
                asm!("ld.relaxed.gpu.global.u32 {}, [{}];", out(reg32) value, in(reg64) self.address(index),
                     options(nostack, preserves_flags));
            }
            if passed(value) {
                return value;
            }
            #[cfg(feature = "bounded-waits")]
            timeout.check();
        }
    }
}
