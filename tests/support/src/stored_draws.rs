//! Whole vocabularies, and what is drawn from them and left of them. Users rely on a seed to give the same
//! token in every later version, so `tests/stored-draws.txt` pins these results, and nothing renews it.
//!
//! The rows are made by integer arithmetic of their own: no version of a library changes them.

use crate::sampling::{Case, Drawn};
use cluster_topk::sampling::Among;
use half::{bf16, f16};

const STORED: &str = include_str!("../../stored-draws.txt");

/// A length that the emulated driver serves quickly, and that of Qwen's vocabulary.
pub const LENGTHS: [usize; 2] = [20_011, 151_936];

/// Lengths that a GPU gives to teams of threads. The `k` of a rule shrinks with them.
pub const TEAM_LENGTHS: [usize; 2] = [62, 1024];

/// The `k`, temperature, min-p and top-p of each stored row of a kind.
pub const RULES: [(i32, f32, f32, f32); 8] = [
    (-1, 0.8, 0.0, 0.95),
    (50, 0.7, 0.0, 0.9),
    (9000, 1.0, 1e-4, 0.99),
    (-1, 1.3, 0.0, 1.0),
    (700, 1.0, 0.05, 1.0),
    (-1, 0.0, 0.0, 0.5),
    (-1, 2.0, 0.02, 0.6),
    (15_000, 0.1, 0.0, 1.0),
];

/// What the logits of a row look like.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// About normal, as `f32`.
    Flat,
    /// A few likely tokens far above the others, as a model gives them.
    Peaked,
    /// Flat ones as `bf16`, with many ties.
    FlatBf16,
    /// Peaked ones as `bf16`, under a mask.
    MaskedBf16,
    /// Flat ones as `f16`, of which a third are NaNs, −∞ and zeros of both signs.
    OddF16,
    /// Flat ones as `f32` with NaNs, under a mask that leaves few.
    Masked,
    /// Three neighbouring `f32`, so that all tokens are about as likely.
    Tied,
}

/// The finaliser of `SplitMix64`.
const fn mixed(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ number >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ number >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ number >> 31
}

impl Kind {
    /// Each of them.
    pub const ALL: [Self; 7] =
        [Self::Flat, Self::Peaked, Self::FlatBf16, Self::MaskedBf16, Self::OddF16, Self::Masked, Self::Tied];

    fn logit(self, random: u64) -> f32 {
        let sum: u64 = (0..4).map(|part| random >> (16 * part) & 0xffff).sum();
        let flat = (sum as f32 - 131_070.0) / 37_837.0;
        let choice = mixed(random);
        let peaked = if choice.is_multiple_of(1000) { 14.0 + 3.0 * flat } else { 2.5 * flat };
        let odd = [f32::NAN, -f32::NAN, f32::NEG_INFINITY, 0.0, -0.0].get(choice as usize % 15);
        match self {
            Self::Flat => flat,
            Self::Peaked => peaked,
            Self::FlatBf16 => bf16::from_f32(flat).into(),
            Self::MaskedBf16 => bf16::from_f32(peaked).into(),
            Self::OddF16 => odd.copied().unwrap_or_else(|| f16::from_f32(flat).into()),
            Self::Masked => odd.copied().unwrap_or(flat),
            Self::Tied => f32::from_bits(1f32.to_bits() + (choice % 3) as u32),
        }
    }

    /// One in so many tokens is allowed, if there is a mask.
    const fn allowed(self) -> Option<u64> {
        match self {
            Self::MaskedBf16 => Some(2),
            Self::Masked => Some(40),
            _ => None,
        }
    }
}

/// Some of the stored rows, as one batch.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'r> {
    /// Their logits.
    pub kind: Kind,
    /// One of [`LENGTHS`] or [`TEAM_LENGTHS`].
    pub length: usize,
    /// For each row its number in [`RULES`].
    pub rules: &'r [usize],
}

impl Batch<'_> {
    fn seed(self, rule: usize) -> u64 {
        mixed((self.length << 16 | (self.kind as usize) << 8 | rule) as u64)
    }

    /// In a short row `k` leaves the share that it leaves of the first of [`LENGTHS`].
    fn scaled(self, k: i32) -> i32 {
        usize::try_from(k).map_or(k, |k| k.min((k * self.length).div_ceil(LENGTHS[0])) as i32)
    }

    /// The arguments of the calls.
    #[must_use]
    pub fn case(self) -> Case {
        let Self { kind, length, rules } = self;
        let (mut logits, mut allowed) = (Vec::new(), Vec::new());
        for &rule in rules {
            let randoms = (0..length as u64).map(|token| mixed(self.seed(rule) ^ token));
            logits.extend(randoms.clone().map(|random| kind.logit(random)).chain([99.0]));
            allowed.extend(randoms.map(|random| mixed(!random).is_multiple_of(kind.allowed().unwrap_or(1))));
        }
        let of_rows = || rules.iter().map(|&rule| RULES[rule]);
        Case {
            rows: rules.len(),
            length,
            logits,
            allowed: kind.allowed().map(|_| allowed),
            ids: None,
            id_offset: 0,
            max_k: length,
            ks: of_rows().map(|(k, ..)| self.scaled(k)).collect(),
            temperatures: of_rows().map(|(_, temperature, ..)| temperature).collect(),
            min_ps: of_rows().map(|(.., min_p, _)| min_p).collect(),
            top_ps: of_rows().map(|(.., top_p)| top_p).collect(),
            top_p_among: Among::Survivors,
            seeds: rules.iter().map(|&rule| self.seed(rule)).collect(),
            positions: rules.iter().map(|&rule| rule as u64).collect(),
            among: Among::Survivors,
            wants_survivors: false,
        }
    }

    /// Compares the tokens, and the bits of their log-probabilities.
    ///
    /// # Panics
    ///
    /// If they are not the stored ones.
    pub fn check_drawn(self, (tokens, _, _, log_probabilities): &Drawn) {
        for (row, &rule) in self.rules.iter().enumerate() {
            self.check(rule, "draw", &format!("{} {:08x}", tokens[row], log_probabilities[row].to_bits()));
        }
    }

    /// Compares only the tokens.
    ///
    /// # Panics
    ///
    /// If they are not the stored ones.
    pub fn check_tokens(self, tokens: &[i32]) {
        for (token, &rule) in tokens.iter().zip(self.rules) {
            assert!(
                self.stored(rule, "draw").starts_with(&format!("{token} ")),
                "{self:?}: {token} by {rule}"
            );
        }
    }

    /// Compares the number of survivors of each filtered row, and a hash of its bits.
    ///
    /// # Panics
    ///
    /// If they are not the stored ones.
    pub fn check_filtered(self, filtered: &[u32], keeps_ties: bool) {
        assert_eq!(filtered.len(), self.rules.len() * (self.length + 1));
        for (row, &rule) in filtered.chunks(self.length + 1).zip(self.rules) {
            let count =
                row[..self.length].iter().filter(|&&bits| bits != f32::NEG_INFINITY.to_bits()).count();
            let hash = row.iter().fold(0, |hash, &bits| mixed(hash ^ u64::from(bits)));
            self.check(
                rule,
                if keeps_ties { "filter-with-ties" } else { "filter" },
                &format!("{count} {hash:016x}"),
            );
        }
    }

    fn check(self, rule: usize, call: &str, found: &str) {
        assert_eq!(found, self.stored(rule, call), "{:?} {} {rule} {call}", self.kind, self.length);
    }

    fn stored(self, rule: usize, call: &str) -> &'static str {
        let name = format!("{:?} {} {rule} {call}: ", self.kind, self.length);
        STORED.lines().find_map(|line| line.strip_prefix(&name)).expect("it is stored")
    }
}

/// Evaluates `$body` with `$convert`, which makes a logit of the type that a [`Kind`] has.
#[macro_export]
macro_rules! with_logit_type {
    ($kind:expr, $convert:ident => $body:expr) => {{
        use $crate::stored_draws::Kind;
        match $kind {
            Kind::FlatBf16 | Kind::MaskedBf16 => {
                let $convert = half::bf16::from_f32;
                $body
            }
            Kind::OddF16 => {
                let $convert = half::f16::from_f32;
                $body
            }
            Kind::Flat | Kind::Peaked | Kind::Masked | Kind::Tied => {
                let $convert = std::convert::identity::<f32>;
                $body
            }
        }
    }};
}
