//! Test cases for sampling and for filtering logits, and an `f64` reference that sorts each row.

use crate::floats::Floats;
use crate::generators::{pick, rng};
use cluster_topk::prelude::*;
use cluster_topk::sampling::{Among, Draw, filter_logits, filter_logits_in_place, sample};
use cluster_topk::{Logit, MaskBits};
use cluster_topk_abi::sampling::ExponentialRace;
use rand::RngExt;
use std::ops::RangeInclusive;

/// The logits and the per-row parameters of a sampling or filtering call.
#[derive(Clone, Debug)]
#[allow(missing_docs, reason = "the arguments of `sample`")]
pub struct Case {
    pub rows: usize,
    pub length: usize,
    /// Rows with a pitch of `length` + 1, so that a one-element gap follows each row. The values from
    /// [`Case::random`] are exact in every logit type.
    pub logits: Vec<f32>,
    pub allowed: Option<Vec<bool>>,
    /// The token ids, in rows of `length`.
    pub ids: Option<Vec<i64>>,
    pub id_offset: usize,
    pub max_k: usize,
    pub ks: Vec<i32>,
    pub temperatures: Vec<f32>,
    pub min_ps: Vec<f32>,
    pub top_ps: Vec<f32>,
    pub top_p_among: Among,
    pub seeds: Vec<u64>,
    pub positions: Vec<u64>,
    pub among: Among,
    pub wants_survivors: bool,
}

/// The outputs of a sampling call: the sampled tokens, the survivors, the survivors' probabilities, and the
/// sampled tokens' log-probabilities.
pub type SamplingOutputs = (Vec<i32>, Vec<i32>, Vec<f32>, Floats);

/// Pairs of a seed and a token. At position 0, the seed gives the token a random variate that is less than
/// e^−25 times the variate of token 0. They were found by searching 400 million seeds.
pub const RARE_SEEDS: [(u64, i32); 3] = [(48_210_316, 181), (282_471_904, 450), (380_287_781, 1508)];

/// Converts logits to `f32`, and returns their bits.
#[must_use]
pub fn bits_of<K: Logit>(logits: &[K]) -> Vec<u32> {
    logits.iter().map(|&logit| Into::<f32>::into(logit).to_bits()).collect()
}

impl Case {
    /// Returns random rows of `length` logits, with many ties and occasional non-finite values. The first row
    /// has the largest `k`. A `max_k` of 0 stands for `length`, which lets rows turn top-k off.
    #[must_use]
    pub fn random(seed: u64, rows: usize, length: usize, max_k: usize) -> Self {
        let max_k = if max_k == 0 { length } else { max_k };
        let random = &mut rng(seed);
        let (steps, odd) = (random.random_range(1..128), pick(random, &[0.0, 0.0, 0.05, 0.9]));
        let special = [f32::NAN, -f32::NAN, f32::NEG_INFINITY, -0.0, pick(random, &[0.0, f32::INFINITY])];
        let logits = (0..rows * (length + 1)).map(|at| match at % (length + 1) {
            gap if gap == length => 99.0,
            _ if random.random_bool(odd) => pick(random, &special),
            _ => random.random_range(-steps..steps) as f32 / 8.0,
        });
        let logits = logits.collect();
        let share = pick(random, &[None, None, Some(0.5), Some(0.02)]);
        let allowed = share.map(|share| (0..rows * length).map(|_| random.random_bool(share)).collect());
        let bound = max_k as i32;
        let ks = (0..rows).map(|row| match row == 0 || random.random_bool(0.2) {
            true => pick(random, &[bound, -1, bound + 1, i32::MIN]),
            false => random.random_range(0..=bound),
        });
        let ks = ks.collect();
        let mut each = |values: &[f32]| (0..rows).map(|_| pick(random, values)).collect();
        let temperatures = each(&[0.0, 1e-30, 0.3, 0.7, 1.0, 1.0, 5.0, 1e30]);
        let (min_ps, top_ps) =
            (each(&[0.0, 0.0, 0.0, 0.01, 0.3, 1.0]), each(&[0.0, 0.3, 0.9, 0.99, 1.0, 1.0]));
        let [seeds, positions] = [(); 2].map(|()| (0..rows).map(|_| random.random()).collect());
        let (among, wants_survivors) = (pick(random, &[Among::Survivors, Among::Vocabulary]), true);
        Self {
            rows,
            length,
            logits,
            allowed,
            ids: None,
            id_offset: 0,
            max_k,
            ks,
            temperatures,
            min_ps,
            top_ps,
            top_p_among: Among::Survivors,
            seeds,
            positions,
            among,
            wants_survivors,
        }
    }

    /// Returns one row without filters. Its first logit is 0, and `tail` copies of `logit` follow.
    #[must_use]
    pub fn with_tail(tail: usize, logit: f32, seed: u64) -> Self {
        let mut logits = vec![logit; tail + 2];
        logits[0] = 0.0;
        Self {
            length: tail + 1,
            logits,
            max_k: tail + 1,
            ks: vec![-1],
            allowed: None,
            temperatures: vec![1.0],
            min_ps: vec![0.0],
            top_ps: vec![1.0],
            seeds: vec![seed],
            positions: vec![0],
            among: Among::Survivors,
            ..Self::random(0, 1, 1, 1)
        }
    }

    /// Adds noise to the logits, so that few are equal. The resulting values are exact only in `f32`.
    #[must_use]
    pub fn spread(mut self) -> Self {
        let random = &mut rng(self.length as u64);
        self.logits.iter_mut().for_each(|logit| *logit += random.random::<f32>() / 8.0);
        self
    }

    /// Makes top-p apply to the whole vocabulary, instead of to the survivors of the other filters.
    #[must_use]
    pub fn among_vocabulary(self) -> Self {
        Self { top_p_among: Among::Vocabulary, ..self }
    }

    /// Returns a case that must give the same result as this case with a top-p [over the whole
    /// vocabulary](Self::among_vocabulary). The CPU engine has already applied the mask and top-p to its
    /// logits, so only the other filters remain.
    #[must_use]
    pub fn with_top_p_already_applied(&self) -> Self {
        let all = Self {
            max_k: self.length,
            ks: vec![-1; self.rows],
            min_ps: vec![0.0; self.rows],
            ..self.clone()
        };
        let kept = Self { top_p_among: Among::Survivors, ..all }.filtered_on_cpu(|logit| logit, false);
        let logits = kept.into_iter().map(f32::from_bits).collect();
        Self {
            logits,
            allowed: None,
            top_ps: vec![1.0; self.rows],
            top_p_among: Among::Survivors,
            ..self.clone()
        }
    }

    /// Returns this case without the survivor outputs, and its expected result, given that this case's result
    /// is `drawn`. Without these outputs, a call with a large bound on `k` needs no sort.
    #[must_use]
    pub fn without_survivors(&self, drawn: SamplingOutputs) -> (Self, SamplingOutputs) {
        let unwritten = self.unwritten();
        (Self { wants_survivors: false, ..self.clone() }, (drawn.0, unwritten.1, unwritten.2, drawn.3))
    }

    /// Yields the case without a mask, and then with its mask if it has one.
    pub fn without_and_with_mask(self) -> impl Iterator<Item = Self> {
        let unmasked = Self { allowed: None, ..self.clone() };
        std::iter::once(unmasked).chain(self.allowed.is_some().then_some(self))
    }

    /// Returns the bounds of `k`. They include 0, which turns top-k off, only if `max_k` is at least the row
    /// length.
    #[must_use]
    pub fn bounds(&self) -> RangeInclusive<usize> {
        usize::from(self.max_k < self.length)..=self.max_k
    }

    /// Each `k`, or what a GPU takes it for if it breaks the bounds. The CPU engine would refuse that.
    fn valid_ks(&self) -> Vec<i32> {
        let bound = self.max_k as i32;
        self.ks
            .iter()
            .map(|&k| if self.max_k == self.length || (1..=bound).contains(&k) { k } else { bound })
            .collect()
    }

    /// Returns `allowed` as a packed bitmask, if the case has a mask.
    #[must_use]
    pub fn mask(&self) -> Option<MaskBits> {
        self.allowed.as_ref().map(|allowed| allowed.chunks(self.length).map(MaskBits::from_bools).collect())
    }

    /// Returns output buffers that are filled with values that no call writes.
    #[must_use]
    pub fn unwritten(&self) -> SamplingOutputs {
        let all = self.rows * self.max_k;
        (vec![-7; self.rows], vec![-7; all], vec![-7.0; all], Floats(vec![7.0; self.rows]))
    }

    /// Samples on the CPU engine with logits of type `K`, and returns the outputs.
    #[must_use]
    pub fn on_cpu<K: Logit>(&self, convert: fn(f32) -> K) -> SamplingOutputs {
        let (logits, mask) = (Vec::from_iter(self.logits.iter().copied().map(convert)), self.mask());
        let (mut drawn, ks) = (self.unwritten(), self.valid_ks());
        let rows = Segments::rows(&logits, self.rows, self.length).pitch(self.length + 1);
        let draw = Draw {
            seed: DeferredSequence::new(&self.seeds),
            position: DeferredSequence::new(&self.positions),
        };
        let mut sampling = sample(rows, DeferredSequence::new(&ks).bounds(self.bounds()), draw, &mut drawn.0)
            .temperature(DeferredSequence::new(&self.temperatures))
            .min_p(DeferredSequence::new(&self.min_ps))
            .top_p(DeferredSequence::new(&self.top_ps))
            .top_p_among(self.top_p_among)
            .log_probabilities(self.among, &mut *drawn.3)
            .id_offset(self.id_offset);
        if let Some(ids) = &self.ids {
            sampling = sampling.id_rows(ids, self.length);
        }
        if self.wants_survivors {
            sampling = sampling.survivors(&mut drawn.1, &mut drawn.2);
        }
        if let Some(mask) = &mask {
            sampling = sampling.mask(mask.mask());
        }
        sampling.run(&Env::cpu()).expect("the case is valid");
        drawn
    }

    fn logit(&self, row: usize, token: usize) -> f64 {
        self.logits[row * (self.length + 1) + token].into()
    }

    fn log_softmax(&self, row: usize, token: usize) -> f64 {
        let logits = (0..self.length).map(|token| self.logit(row, token));
        let best = logits.clone().max_by(f64::total_cmp).expect("the token has one");
        let below = |logit: f64| if logit == best { 0.0 } else { logit - best };
        below(self.logit(row, token)) - logits.map(|logit| below(logit).exp()).sum::<f64>().ln()
    }

    /// Returns the tokens of a row that pass the mask and top-k, with their weights, best first. It uses a
    /// full sort and `f64`.
    pub(crate) fn candidates(&self, row: usize, keeps_ties: bool) -> Vec<(i32, f64)> {
        let k =
            usize::try_from(self.ks[row]).ok().filter(|&k| k > 0).map_or(self.max_k, |k| k.min(self.max_k));
        self.best(row, k, keeps_ties)
    }

    fn best(&self, row: usize, k: usize, keeps_ties: bool) -> Vec<(i32, f64)> {
        let logit = |token: usize| self.logit(row, token);
        let is_allowed =
            |token| self.allowed.as_ref().is_none_or(|allowed| allowed[row * self.length + token]);
        let mut tokens = Vec::from_iter(
            (0..self.length).filter(|&token| is_allowed(token) && logit(token) > f64::NEG_INFINITY),
        );
        tokens.sort_by(|&one, &other| logit(other).partial_cmp(&logit(one)).expect("numbers"));
        let temperature = f64::from(self.temperatures[row]);
        let kth = k.checked_sub(1).and_then(|rank| tokens.get(rank)).filter(|_| keeps_ties);
        let k = kth.map_or(k, |&kth| tokens.iter().filter(|&&token| logit(token) >= logit(kth)).count());
        tokens.truncate(if temperature == 0.0 { k.min(1) } else { k });
        let weight = |token| match (logit(token), logit(tokens[0])) {
            (own, best) if own == best => 1.0,
            (_, f64::INFINITY) => 0.0,
            (own, best) => ((own - best) / temperature).exp(),
        };
        tokens.iter().map(|&token| (token as i32, weight(token))).collect()
    }

    /// The fewest and the most of these candidates that may survive.
    fn surviving(&self, row: usize, candidates: &[(i32, f64)]) -> [usize; 2] {
        let (min_p, top_p) = (f64::from(self.min_ps[row]), f64::from(self.top_ps[row]));
        let vocabulary = (self.top_p_among == Among::Vocabulary)
            .then(|| self.best(row, self.length, false).iter().map(|(_, weight)| weight).sum::<f64>());
        // A candidate that is within rounding of a limit may be on either side.
        [-1e-5, 1e-5].map(|slack| {
            let left =
                candidates.iter().take_while(|(_, weight)| *weight == 1.0 || weight * (1.0 + slack) >= min_p);
            let total = vocabulary.unwrap_or_else(|| left.clone().map(|(_, weight)| weight).sum());
            let mut before = 0.0;
            let nucleus = left.take_while(|(_, weight)| {
                let is_in = top_p == 1.0 || before == 0.0 || before < (top_p + slack) * total;
                before += weight;
                is_in
            });
            nucleus.count()
        })
    }

    /// Filters on the CPU engine with logits of type `K`, and returns the bits of the result, including the
    /// gaps between rows. It asserts that filtering in place and into a copy give the same result.
    #[must_use]
    pub fn filtered_on_cpu<K: Logit>(&self, convert: fn(f32) -> K, keeps_ties: bool) -> Vec<u32> {
        let (logits, pitch) = (Vec::from_iter(self.logits.iter().copied().map(convert)), self.length + 1);
        let (mut copy, mut in_place) = (vec![convert(99.0); logits.len()], logits.clone());
        let ks = self.valid_ks();
        let ks = || DeferredSequence::new(&ks).bounds(self.bounds());
        let mask = self.mask();
        for filtering in [
            filter_logits(Segments::rows(&logits, self.rows, self.length).pitch(pitch), ks(), &mut copy),
            filter_logits_in_place(&mut in_place, [self.rows, self.length], ks()),
        ] {
            let filtering = if keeps_ties { filtering.keep_ties() } else { filtering }
                .temperature(DeferredSequence::new(&self.temperatures))
                .min_p(DeferredSequence::new(&self.min_ps))
                .top_p(DeferredSequence::new(&self.top_ps))
                .top_p_among(self.top_p_among);
            let filtering = if let Some(mask) = &mask { filtering.mask(mask.mask()) } else { filtering };
            filtering.output_pitch(pitch).run(&Env::cpu()).expect("the case is valid");
        }
        assert!(bits_of(&copy) == bits_of(&in_place), "another result in place");
        bits_of(&copy)
    }

    /// Checks the bits of filtered rows. The survivors and the gaps must be unchanged, and every other logit
    /// must be −∞.
    ///
    /// # Panics
    ///
    /// Panics if a row is wrong.
    pub fn check_filtered(&self, filtered: &[u32], keeps_ties: bool) {
        let gone = f32::NEG_INFINITY.to_bits();
        for (row, found) in filtered.chunks(self.length + 1).enumerate() {
            let (candidates, given) = (self.candidates(row, keeps_ties), &self.logits[row * found.len()..]);
            let [fewest, most] = self.surviving(row, &candidates);
            let count = found[..self.length].iter().filter(|&&bits| bits != gone).count();
            assert!((fewest..=most).contains(&count), "row {row}: {count} survivors for {fewest} to {most}");
            let mut expected = vec![gone; found.len()];
            for at in candidates[..count].iter().map(|&(token, _)| token as usize).chain([self.length]) {
                expected[at] = given[at].to_bits();
            }
            assert!(found == expected, "row {row} has other survivors");
        }
    }

    /// Checks the survivors and their probabilities. Also checks that the sampled token wins the exponential
    /// race among the survivors, and that its log-probability is right.
    ///
    /// # Panics
    ///
    /// Panics if an output is wrong.
    pub fn check(&self, (tokens, survivors, probabilities, log_probabilities): &SamplingOutputs) {
        for (row, token) in tokens.iter().enumerate() {
            let candidates = self.candidates(row, false);
            let [fewest, most] = self.surviving(row, &candidates);
            let places = row * self.max_k..(row + 1) * self.max_k;
            let (survivors, probabilities) = (&survivors[places.clone()], &probabilities[places]);
            let count = survivors.iter().take_while(|&&token| token != -1).count();
            assert!((fewest..=most).contains(&count), "row {row}: {count} survivors for {fewest} to {most}");
            let total: f64 = candidates[..count].iter().map(|(_, weight)| weight).sum();
            for (rank, (&token, &probability)) in survivors.iter().zip(probabilities).enumerate() {
                let (expected, weight) = candidates[..count]
                    .get(rank)
                    .map_or((-1, 0.0), |(token, weight)| (*token, weight / total));
                assert_eq!(token, expected, "row {row}, rank {rank}");
                assert!(
                    (f64::from(probability) - weight).abs() <= 2e-5 * weight + 1e-37,
                    "{probability} for {weight}"
                );
            }
            let rank = survivors[..count].iter().position(|survivor| survivor == token);
            assert!(
                rank.map_or(count == 0 && *token == -1, |rank| probabilities[rank] > 0.0),
                "row {row}: token {token}"
            );
            let race = ExponentialRace::new(self.seeds[row], self.positions[row], 0, false);
            let score = |&(token, weight): &(i32, f64)| weight / f64::from(race.random_variate(token as u32));
            let highest = candidates[..count].iter().map(score).max_by(f64::total_cmp);
            let own = rank.map(|rank| score(&candidates[rank]) * (1.0 + 2e-5));
            assert!(own >= highest, "row {row}: token {token} has not won");
            let found = f64::from(log_probabilities[row]);
            if self.among == Among::Vocabulary && (0..self.length).any(|at| self.logit(row, at).is_nan()) {
                assert!(found.is_nan(), "row {row} has a NaN, but the log-probability {found}");
                continue;
            }
            let expected = rank.map_or(f64::NEG_INFINITY, |rank| match self.among {
                Among::Survivors => (candidates[rank].1 / total).ln(),
                _ => self.log_softmax(row, *token as usize),
            });
            assert!(
                found == expected || (found - expected).abs() < 1e-5,
                "row {row}: {found} for {expected}"
            );
        }
    }
}
