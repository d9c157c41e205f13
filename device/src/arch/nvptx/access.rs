//! The load and store instructions for each element type and state space, by macro.
//!
//! Loads are `pure, readonly` to the compiler: it may merge or drop them between two operations that write
//! memory, as it may an ordinary load, but never move them across a store, an atomic operation, a fence or a
//! barrier.

use core::arch::asm;

/// A state space: which memory an address is about, and how wide the address is.
pub trait Space {
    /// An address in the space.
    type Address: Copy;
}

/// This block's shared memory: `.shared`.
#[derive(Debug)]
pub struct SharedSpace;
/// The shared memory of a block of this cluster: `.shared::cluster`.
#[cfg(feature = "cluster")]
#[derive(Debug)]
pub struct ClusterSpace;
/// Global memory: `.global`.
#[derive(Debug)]
pub struct GlobalSpace;

impl Space for SharedSpace {
    type Address = u32;
}
#[cfg(feature = "cluster")]
impl Space for ClusterSpace {
    type Address = u32;
}
impl Space for GlobalSpace {
    type Address = u64;
}

/// Weak loads and stores in a space.
pub trait AccessIn<S: Space>: Copy {
    /// `ld`.
    ///
    /// # Safety
    ///
    /// An aligned value of the type lies at `address`.
    unsafe fn load(address: S::Address) -> Self;
    /// `st`.
    ///
    /// # Safety
    ///
    /// An aligned value of the type lies at `address`.
    unsafe fn store(address: S::Address, value: Self);
}

/// The element types' loads and stores, in every space there is.
#[cfg(feature = "cluster")]
pub trait Access:
    AccessIn<SharedSpace>
    + AccessIn<ClusterSpace>
    + AccessIn<GlobalSpace>
    + LoadOnce
    + PredicatedLoad<SharedSpace>
    + PredicatedLoad<GlobalSpace>
    + PredicatedAppend
{
}
/// The element types' loads and stores, in every space there is.
#[cfg(not(feature = "cluster"))]
pub trait Access:
    AccessIn<SharedSpace>
    + AccessIn<GlobalSpace>
    + LoadOnce
    + PredicatedLoad<SharedSpace>
    + PredicatedLoad<GlobalSpace>
    + PredicatedAppend
{
}

/// Global loads with a hint that the value is not wanted again.
pub trait LoadOnce: Copy {
    /// `ld.global.L1::no_allocate`.
    ///
    /// # Safety
    ///
    /// An aligned value of the type lies at `address`.
    unsafe fn load_once(address: u64) -> Self;
}

/// Loads under a condition, without a branch.
pub trait PredicatedLoad<S: Space>: Copy {
    /// `ld` where `position` < `end`, else `otherwise`; from global memory with the hint of [`LoadOnce`].
    ///
    /// # Safety
    ///
    /// If `position` < `end`, an aligned value of the type lies at `address`.
    unsafe fn load_if_below(address: S::Address, position: u32, end: u32, otherwise: Self) -> Self;
}

/// Stores to shared memory under a condition, without a branch.
pub trait PredicatedAppend: Copy {
    /// If `value` ≤ `greatest`: `st.shared` at `address`, which is then increased by `step`; and `flag` is
    /// set in `flags`.
    ///
    /// # Safety
    ///
    /// A value of the type may be written at `address`, which is aligned.
    unsafe fn append_if_at_most(
        value: Self,
        greatest: Self,
        address: &mut u32,
        step: u32,
        flags_and_flag: (&mut u32, u32),
    );
}

macro_rules! impl_predicated_append {
    ($($t:ty, $suffix:literal, $compare:literal, $class:ident;)*) => {$(
        impl PredicatedAppend for $t {
            #[inline(always)]
            unsafe fn append_if_at_most(
                value: Self,
                greatest: Self,
                address: &mut u32,
                step: u32,
                (flags, flag): (&mut u32, u32),
            ) {
                asm!("{{", ".reg .pred within;",
                         concat!("setp.le.", $compare, " within, {value}, {greatest};"),
                         concat!("@within st.shared.", $suffix, " [{address}], {value};"),
                         "@within add.u32 {address}, {address}, {step};",
                         "@within or.b32 {flags}, {flags}, {flag};", "}}",
                         value = in($class) value, greatest = in($class) greatest, address = inout(reg32) *address,
                         step = in(reg32) step, flags = inout(reg32) *flags, flag = in(reg32) flag,
                         options(nostack, preserves_flags));
            }
        }
    )*};
}
impl_predicated_append!(u8, "u8", "u16", reg16; u16, "u16", "u16", reg16; u32, "u32", "u32", reg32; u64, "u64", "u64", reg64;);

macro_rules! impl_access_in {
    ($space:ty, $name:literal, $address:ident: $(($t:ty, $suffix:literal, $class:ident))*) => {$(
        impl AccessIn<$space> for $t {
            #[inline(always)]
            unsafe fn load(address: <$space as Space>::Address) -> Self {
                let value: Self;
                asm!(concat!("ld.", $name, ".", $suffix, " {}, [{}];"), out($class) value, in($address) address,
                         options(pure, readonly, nostack, preserves_flags));
                value
            }
            #[inline(always)]
            unsafe fn store(address: <$space as Space>::Address, value: Self) {
                asm!(concat!("st.", $name, ".", $suffix, " [{}], {};"), in($address) address, in($class) value,
                         options(nostack, preserves_flags));
            }
        }
    )*};
}
impl_access_in!(SharedSpace, "shared", reg32: (u8, "u8", reg16) (u16, "u16", reg16) (u32, "u32", reg32) (u64, "u64", reg64));
#[cfg(feature = "cluster")]
impl_access_in!(ClusterSpace, "shared::cluster", reg32: (u8, "u8", reg16) (u16, "u16", reg16) (u32, "u32", reg32) (u64, "u64", reg64));
impl_access_in!(GlobalSpace, "global", reg64: (u8, "u8", reg16) (u16, "u16", reg16) (u32, "u32", reg32) (u64, "u64", reg64));

macro_rules! impl_load_once {
    ($(($t:ty, $suffix:literal, $class:ident))*) => {$(
        impl Access for $t {}
        impl LoadOnce for $t {
            #[inline(always)]
            unsafe fn load_once(address: u64) -> Self {
                let value: Self;
                asm!(concat!("ld.global.L1::no_allocate.", $suffix, " {}, [{}+0];"), out($class) value, in(reg64) address,
                         options(pure, readonly, nostack, preserves_flags));
                value
            }
        }
    )*};
}
impl_load_once!((u8, "u8", reg16)(u16, "u16", reg16)(u32, "u32", reg32)(u64, "u64", reg64));

macro_rules! impl_predicated_load {
    ($space:ty, $load:literal, $address:ident: $(($t:ty, $suffix:literal, $class:ident))*) => {$(
        impl PredicatedLoad<$space> for $t {
            #[inline(always)]
            unsafe fn load_if_below(
                address: <$space as Space>::Address,
                position: u32,
                end: u32,
                otherwise: Self,
            ) -> Self {
                let mut value = otherwise;
                asm!("{{", ".reg .pred below;", "setp.lt.u32 below, {}, {};",
                         concat!("@below ", $load, ".", $suffix, " {}, [{}];"), "}}",
                         in(reg32) position, in(reg32) end, inout($class) value, in($address) address,
                         options(pure, readonly, nostack, preserves_flags));
                value
            }
        }
    )*};
}
impl_predicated_load!(SharedSpace, "ld.shared", reg32: (u8, "u8", reg16) (u16, "u16", reg16) (u32, "u32", reg32) (u64, "u64", reg64));
impl_predicated_load!(
    GlobalSpace, "ld.global.L1::no_allocate", reg64:
    (u8, "u8", reg16) (u16, "u16", reg16) (u32, "u32", reg32) (u64, "u64", reg64)
);
