//! Generates the random calls that `gpu-bench --fit` times.

use super::Case;
use crate::contract::{Contract, Order, Outputs, Pair};
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::shape::{Dtype, Shape};
use cluster_topk_abi::plan::Costs;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The key types, each with its relative frequency.
const DTYPES: [(Dtype, u32); 5] =
    [(Dtype::F32, 44), (Dtype::Bf16, 24), (Dtype::I32, 12), (Dtype::F64, 13), (Dtype::U8, 7)];
const EXTRAS: [(Option<Extra>, u32); 6] = [
    (None, 76),
    (Some(Extra::Mask), 8),
    (Some(Extra::Magnitude), 7),
    (Some(Extra::ByIndex), 4),
    (Some(Extra::Kth), 3),
    (Some(Extra::Pages), 2),
];
const SHARE_SORTED: f64 = 0.55;
const SHARE_WITH_LENGTHS: f64 = 0.12;
/// Half of the calls have a length between 16 and this value, where the most kernel families compete.
const CONTESTED_LENGTH: usize = 32_768;

/// A call with a random shape, key type, order and option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RandomCall {
    /// The key type, the number and length of the rows, and k.
    pub shape: Shape,
    /// The contract of Python's `topk`, with or without sorting.
    pub contract: Contract,
    /// Whether the call writes keys, indices or both.
    pub outputs: Outputs,
    /// The call's options.
    pub options: Options,
    /// Whether the lengths of the rows are in device memory.
    pub has_lengths: bool,
}

impl RandomCall {
    /// Returns the kinds of lengths to time the call with. The planner cannot see lengths in device memory,
    /// so its choice must suit both full and mixed rows.
    #[must_use]
    pub const fn lengths(self) -> &'static [Lengths] {
        if self.has_lengths { &[Lengths::FullOnDevice, Lengths::Mixed] } else { &[Lengths::Full] }
    }

    /// Returns a case for each of the call's [kinds of lengths](Self::lengths), with timings simulated from
    /// `costs`.
    pub fn cases(self, costs: &Costs) -> impl Iterator<Item = Case> {
        let Self { shape, contract, options, .. } = self;
        self.lengths()
            .iter()
            .map(move |&lengths| Case::for_call(shape, contract, options, lengths).timed_by(costs))
    }
}

/// Returns an endless sequence of random calls, each with at most `max_keys` keys. A limit below 128 is
/// raised to 128.
pub fn random_calls(seed: u64, max_keys: usize) -> impl Iterator<Item = RandomCall> {
    let mut draws = Draws(Xoshiro256PlusPlus::seed_from_u64(seed));
    std::iter::repeat_with(move || draws.call(max_keys.max(128)))
}

struct Draws(Xoshiro256PlusPlus);

impl Draws {
    fn call(&mut self, max_keys: usize) -> RandomCall {
        let shape = self.shape(max_keys);
        let extra = self.weighted(&EXTRAS);
        let has_lengths = self.0.random_bool(SHARE_WITH_LENGTHS);
        let is_sorted = self.0.random_bool(SHARE_SORTED) && extra != Some(Extra::ByIndex);
        let options = extra.into_iter().fold(Options::NONE.with(Extra::WideIndices), Options::with);
        let order = if is_sorted { Order::Stable } else { Order::Unsorted };
        let contract = Contract { pair: Pair::Smaller, order };
        RandomCall { shape, contract, outputs: Outputs::Pairs, options, has_lengths }
    }

    fn shape(&mut self, max_keys: usize) -> Shape {
        let length = if self.0.random_bool(0.5) {
            self.between(2, max_keys / 4)
        } else {
            self.between(16, max_keys.min(CONTESTED_LENGTH))
        };
        let (any, few) = (self.between(1, length), self.between(1, length.min(128)));
        let k = self.weighted(&[(any, 58), (few, 27), (1, 5), (length, 5), (length / 2, 5)]);
        // The launches differ most where the rows fill the GPU, so large row counts are more likely.
        let mut segments = self.between(1, max_keys / length);
        if self.0.random_bool(0.5) {
            segments = segments.max(self.between(1, max_keys / length));
        }
        Shape { dtype: self.weighted(&DTYPES), segments, length, k }
    }

    /// Each doubling is as likely as the next. Programs like powers of two, so these come more often.
    fn between(&mut self, least: usize, most: usize) -> usize {
        let log2 = self.0.random_range((least as f64).log2()..=(most as f64).log2());
        let log2 = if self.0.random_bool(0.4) { log2.round() } else { log2 };
        (log2.exp2().round() as usize).clamp(least, most)
    }

    fn weighted<T: Copy>(&mut self, choices: &[(T, u32)]) -> T {
        choices.choose_weighted(&mut self.0, |choice| choice.1).expect("there are choices").0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_valid_calls_of_every_kind() {
        const MOST_KEYS: usize = 1 << 25;
        let of_seed = |seed| Vec::from_iter(random_calls(seed, MOST_KEYS).take(500));
        let calls = of_seed(1);
        assert!(calls == of_seed(1) && calls != of_seed(2));
        for RandomCall { shape: Shape { segments, length, k, .. }, .. } in &calls {
            assert!((1..=*length).contains(k) && (2..=MOST_KEYS).contains(&(segments * length)));
        }
        let has = |is_of_kind: &dyn Fn(&RandomCall) -> bool| calls.iter().any(is_of_kind);
        for dtype in [Dtype::U8, Dtype::Bf16, Dtype::F32, Dtype::F64] {
            assert!(has(&|call| call.shape.dtype == dtype), "{dtype:?}");
        }
        for order in [Order::Unsorted, Order::Stable] {
            let has = |is_of_kind: fn(&RandomCall) -> bool| {
                has(&|call| call.contract.order == order && is_of_kind(call))
            };
            assert!(has(|call| call.options.has(Extra::Mask)) && has(|call| call.has_lengths));
            assert!(has(|call| call.options.has(Extra::Magnitude)));
            assert!(has(|call| call.shape.length < 4) && has(|call| call.shape.k > 100_000));
        }
    }
}
