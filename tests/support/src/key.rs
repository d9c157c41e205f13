//! The twelve key types. Their bit patterns and their order are defined here, independently of the library.

use crate::check::{self, Mismatch};
use crate::generators::{self, Distribution};
use crate::harness::{self, Answer, Failure, Run};
use crate::layout::Layout;
use crate::oracle::Selection;
use crate::request::Request;
use crate::runner::gpu::{self, GpuRunner};
use crate::runner::{Inputs, Outputs, cpu, requirements};
use cluster_topk::Error;
use cluster_topk::env::{Cpu, Env};
use core::cmp::Ordering;
use half::{bf16, f16};
use rand_chacha::ChaCha12Rng;

/// A key type under test.
pub trait TestKey: cluster_topk::Key + Default {
    /// The name of the type, for messages.
    const NAME: &'static str;
    /// Width in bits.
    const BITS: u32;
    /// Whether the type is a float.
    const FLOAT: bool;

    /// Returns the key's bits, zero-extended.
    fn bits(self) -> u64;
    /// Returns the key whose bit pattern is the low bits of `bits`.
    fn from_bits64(bits: u64) -> Self;
    /// Compares two keys in ascending order. The two zeros are equal, and NaNs are ordered by sign and
    /// payload.
    fn order(self, other: Self) -> Ordering;

    // The remaining methods only forward to generic functions in other modules. As methods, they are compiled
    // once per key type, in this crate, instead of again in every test program, where they would not be
    // optimised.

    /// Implements [`generators::keys`].
    fn keys(rng: &mut ChaCha12Rng, distribution: Distribution, n: usize) -> Vec<Self>;

    /// Implements [`Selection::of`].
    fn selection(request: &Request, segment: usize, keys: &[Self], k: usize) -> Selection;

    /// Implements [`check_layout`](crate::check::check_layout).
    ///
    /// # Errors
    ///
    /// Returns the first mismatch.
    fn check(
        request: &Request,
        layout: &Layout,
        keys: &[Self],
        out: &Outputs<Self>,
    ) -> Result<Vec<Vec<usize>>, Mismatch>;

    /// Implements [`harness::try_run`].
    ///
    /// # Errors
    ///
    /// Returns a [`Failure`] if the call is rejected or its result is wrong.
    fn try_run(run: Run<'_, Self>, request: &Request, keys: &[Self]) -> Result<Answer<Self>, Failure>;

    /// Implements [`harness::shrink`].
    fn shrink(run: Run<'_, Self>, request: &Request, keys: &[Self])
    -> Option<(Request, Vec<Self>, Mismatch)>;

    /// Makes the call that `request` describes, on the CPU engine.
    ///
    /// # Errors
    ///
    /// Returns the library's error.
    fn call_cpu(
        env: &Env<Cpu>,
        request: &Request,
        inputs: Inputs<'_, Self>,
        out: &mut Outputs<Self>,
    ) -> Result<(), Error>;

    /// Makes the call that `request` describes, on the GPU engine.
    ///
    /// # Errors
    ///
    /// Returns the library's error.
    fn call_gpu(
        runner: &GpuRunner,
        request: &Request,
        inputs: Inputs<'_, Self>,
        out: &mut Outputs<Self>,
    ) -> Result<(), Error>;
}

/// Returns the bits of +∞. For an integer type, it returns the bits of +∞ in a float of the same width.
#[must_use]
pub fn infinity<K: TestKey>() -> u64 {
    match K::BITS {
        8 => 0x78,
        16 if K::NAME == "bf16" => 0x7f80,
        16 => 0x7c00,
        32 => 0x7f80_0000,
        _ => 0x7ff0 << 48,
    }
}

/// Returns the bits of −∞: [`infinity`] with the sign bit set.
#[must_use]
pub fn negative_infinity<K: TestKey>() -> u64 {
    infinity::<K>() | 1 << (K::BITS - 1)
}

/// Returns whether a key is a NaN.
pub fn is_nan<K: TestKey>(key: K) -> bool {
    K::FLOAT && key.bits() & ((1 << (K::BITS - 1)) - 1) > infinity::<K>()
}

/// Returns a number that increases with the absolute value of a key.
pub fn magnitude<K: TestKey>(key: K) -> u64 {
    let unused = 64 - K::BITS;
    match K::NAME.as_bytes()[0] {
        b'u' => key.bits(),
        b'i' => ((key.bits() << unused) as i64 >> unused).unsigned_abs(),
        _ => key.bits() << unused << 1,
    }
}

/// Sign and magnitude of a 16-bit float as one integer: the zeros meet at 0, everything else stays apart.
fn half_rank(bits: u16) -> i32 {
    let magnitude = i32::from(bits & 0x7FFF);
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}

fn f32_merged(x: f32) -> f32 {
    if x == 0.0 { 0.0 } else { x }
}

fn f64_merged(x: f64) -> f64 {
    if x == 0.0 { 0.0 } else { x }
}

macro_rules! test_keys {
    ($(
        $t:ident, $bits:ty, $float:literal, $spelling:ident,
        |$x:ident| $to_bits:expr, |$b:ident| $from_bits:expr, |$l:ident, $r:ident| $order:expr;
    )*) => {$(
        impl TestKey for $t {
            const NAME: &'static str = stringify!($t);
            const BITS: u32 = <$bits>::BITS;
            const FLOAT: bool = $float;
            fn bits(self) -> u64 {
                let $x = self;
                u64::from($to_bits)
            }
            fn from_bits64(bits: u64) -> Self {
                let $b = bits as $bits;
                $from_bits
            }
            fn order(self, other: Self) -> Ordering {
                let ($l, $r) = (self, other);
                $order
            }
            fn keys(rng: &mut ChaCha12Rng, distribution: Distribution, n: usize) -> Vec<Self> {
                generators::generate(rng, distribution, n)
            }
            fn selection(request: &Request, segment: usize, keys: &[Self], k: usize) -> Selection {
                Selection::find(request, segment, keys, k)
            }
            fn check(
                request: &Request,
                layout: &Layout,
                keys: &[Self],
                out: &Outputs<Self>,
            ) -> Result<Vec<Vec<usize>>, Mismatch> {
                check::check_segments(request, layout, keys, out)
            }
            fn try_run(run: Run<'_, Self>, request: &Request, keys: &[Self]) -> Result<Answer<Self>, Failure> {
                harness::try_run_by(run, request, keys)
            }
            fn shrink(
                run: Run<'_, Self>,
                request: &Request,
                keys: &[Self],
            ) -> Option<(Request, Vec<Self>, Mismatch)> {
                harness::shrink_by(run, request, keys)
            }
            fn call_cpu(
                env: &Env<Cpu>,
                request: &Request,
                inputs: Inputs<'_, Self>,
                out: &mut Outputs<Self>,
            ) -> Result<(), Error> {
                cpu::call::<Self, requirements::$spelling>(env, request, inputs, out)
            }
            fn call_gpu(
                runner: &GpuRunner,
                request: &Request,
                inputs: Inputs<'_, Self>,
                out: &mut Outputs<Self>,
            ) -> Result<(), Error> {
                gpu::call(runner, request, inputs, out)
            }
        }
    )*};
}

test_keys! {
    u8, u8, false, Data, |x| x, |b| b, |l, r| l.cmp(&r);
    i8, u8, false, Data, |x| x.cast_unsigned(), |b| b.cast_signed(), |l, r| l.cmp(&r);
    u16, u16, false, Data, |x| x, |b| b, |l, r| l.cmp(&r);
    i16, u16, false, Data, |x| x.cast_unsigned(), |b| b.cast_signed(), |l, r| l.cmp(&r);
    u32, u32, false, Data, |x| x, |b| b, |l, r| l.cmp(&r);
    i32, u32, false, Tokens, |x| x.cast_unsigned(), |b| b.cast_signed(), |l, r| l.cmp(&r);
    u64, u64, false, Data, |x| x, |b| b, |l, r| l.cmp(&r);
    i64, u64, false, Data, |x| x.cast_unsigned(), |b| b.cast_signed(), |l, r| l.cmp(&r);
    f16, u16, true, Data, |x| x.to_bits(), |b| f16::from_bits(b), |l, r| half_rank(l.to_bits()).cmp(&half_rank(r.to_bits()));
    bf16, u16, true, Data, |x| x.to_bits(), |b| bf16::from_bits(b), |l, r| half_rank(l.to_bits()).cmp(&half_rank(r.to_bits()));
    f32, u32, true, Data, |x| x.to_bits(), |b| f32::from_bits(b), |l, r| f32_merged(l).total_cmp(&f32_merged(r));
    f64, u64, true, Data, |x| x.to_bits(), |b| f64::from_bits(b), |l, r| f64_merged(l).total_cmp(&f64_merged(r));
}

/// Invokes a macro once per key type, with a name and the type. `each_key_type!(m)` expands to
/// `m!(u8_keys, u8); m!(i8_keys, i8); …`.
#[macro_export]
macro_rules! each_key_type {
    ($m:ident) => {
        $m!(u8_keys, u8);
        $m!(i8_keys, i8);
        $m!(u16_keys, u16);
        $m!(i16_keys, i16);
        $m!(u32_keys, u32);
        $m!(i32_keys, i32);
        $m!(u64_keys, u64);
        $m!(i64_keys, i64);
        $m!(f16_keys, half::f16);
        $m!(bf16_keys, half::bf16);
        $m!(f32_keys, f32);
        $m!(f64_keys, f64);
    };
}
