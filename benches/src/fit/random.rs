//! Random calls, whose launches `gpu-bench --fit` times.

use super::Case;
use crate::contract::{Contract, Order, Outputs, Pair};
use crate::lengths::Lengths;
use crate::options::{Extra, Options};
use crate::shape::{Dtype, Shape};
use cluster_topk_abi::plan::Costs;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// What a call may have, and how often it has that.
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
/// Half of the rows have 16 keys up to so many, where the most families compete.
const CONTESTED_LENGTH: usize = 32_768;

/// A call with a random shape, key type, order and option.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RandomCall {
    /// Its shape.
    pub shape: Shape,
    /// That of Python's `topk`, sorted or not.
    pub contract: Contract,
    /// What it writes.
    pub outputs: Outputs,
    /// Its options.
    pub options: Options,
    /// Whether the lengths of its rows are on the device.
    pub has_lengths: bool,
}

impl RandomCall {
    /// The lengths that it is timed with. The planner's choice must suit both kinds that only the device
    /// knows.
    #[must_use]
    pub const fn lengths(self) -> &'static [Lengths] {
        if self.has_lengths { &[Lengths::FullOnDevice, Lengths::Mixed] } else { &[Lengths::Full] }
    }

    /// Its case for each of these, as a GPU would time it if these coefficients were true.
    pub fn cases(self, costs: &Costs) -> impl Iterator<Item = Case> {
        let Self { shape, contract, options, .. } = self;
        self.lengths()
            .iter()
            .map(move |&lengths| Case::of_call(shape, contract, options, lengths).timed_by(costs))
    }
}

/// The endless calls of a seed. Each has at most `most_keys` keys, which counts as at least 128.
pub fn random_calls(seed: u64, most_keys: usize) -> impl Iterator<Item = RandomCall> {
    let mut draws = Draws(Xoshiro256PlusPlus::seed_from_u64(seed));
    std::iter::repeat_with(move || draws.call(most_keys.max(128)))
}

struct Draws(Xoshiro256PlusPlus);

impl Draws {
    fn call(&mut self, most_keys: usize) -> RandomCall {
        let shape = self.shape(most_keys);
        let extra = self.weighted(&EXTRAS);
        let has_lengths = self.0.random_bool(SHARE_WITH_LENGTHS);
        let is_sorted = self.0.random_bool(SHARE_SORTED) && extra != Some(Extra::ByIndex);
        let options = extra.into_iter().fold(Options::NONE.with(Extra::WideIndices), Options::with);
        let order = if is_sorted { Order::Stable } else { Order::Unsorted };
        let contract = Contract { pair: Pair::Smaller, order };
        RandomCall { shape, contract, outputs: Outputs::Pairs, options, has_lengths }
    }

    fn shape(&mut self, most_keys: usize) -> Shape {
        let length = if self.0.random_bool(0.5) {
            self.between(2, most_keys / 4)
        } else {
            self.between(16, most_keys.min(CONTESTED_LENGTH))
        };
        let (any, few) = (self.between(1, length), self.between(1, length.min(128)));
        let k = self.weighted(&[(any, 58), (few, 27), (1, 5), (length, 5), (length / 2, 5)]);
        // The launches differ most where the rows fill the GPU, so large numbers are drawn more often.
        let mut segments = self.between(1, most_keys / length);
        if self.0.random_bool(0.5) {
            segments = segments.max(self.between(1, most_keys / length));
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
