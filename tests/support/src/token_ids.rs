//! Sampling cases whose tokens have ids. The expected result of each comes from an equivalent case without
//! ids.

use crate::generators::rng;
use crate::sampling::{Case, SamplingOutputs};
use cluster_topk::sampling::Among;
use rand::RngExt;

/// A logit that would win, if its place were not empty.
const OF_EMPTY_PLACE: f32 = 96.0;

/// The checked results of a case without ids.
fn checked(whole: &Case) -> SamplingOutputs {
    let drawn = whole.on_cpu(|logit| logit);
    whole.check(&drawn);
    drawn
}

/// Returns a case in which the tokens of `whole` are interspersed with empty slots, which have the id −1, and
/// its expected result. Tokens that fail the mask or top-k are omitted, unless top-p or the log-probability
/// needs the whole vocabulary.
#[must_use]
pub fn between_empty_places(whole: &Case) -> (Case, SamplingOutputs) {
    let (random, length) = (&mut rng(whole.seeds[0]), whole.length + 40);
    let needs_all = [whole.among, whole.top_p_among].contains(&Among::Vocabulary);
    let (mut logits, mut ids, mut allowed) = (Vec::new(), Vec::new(), Vec::new());
    for row in 0..whole.rows {
        let mut tokens = match needs_all {
            true => Vec::from_iter(0..whole.length as i32),
            false => Vec::from_iter(whole.candidates(row, false).into_iter().map(|(token, _)| token)),
        };
        tokens.sort_unstable();
        while tokens.len() < length {
            tokens.insert(random.random_range(0..=tokens.len()), -1);
        }
        for token in tokens {
            let at = usize::try_from(token).ok();
            logits.push(at.map_or(OF_EMPTY_PLACE, |at| whole.logits[row * (whole.length + 1) + at]));
            allowed.push(at.zip(whole.allowed.as_ref()).is_none_or(|(at, all)| all[row * whole.length + at]));
            ids.push(token.into());
        }
        logits.push(99.0);
    }
    let allowed = whole.allowed.is_some().then_some(allowed);
    (Case { length, logits, allowed, ids: Some(ids), ..whole.clone() }, checked(whole))
}

/// Returns `case` as a vocabulary shard that starts at `id_offset`, and its expected result. That result
/// comes from whole rows in which the first `id_offset` logits are −∞.
///
/// If top-k may be off, the shard has no survivor outputs, because they would be shorter than those of the
/// whole rows.
#[must_use]
pub fn as_shard(case: &Case, id_offset: usize) -> (Case, SamplingOutputs) {
    fn behind<T: Copy>(count: usize, before: T, rows: &[T], pitch: usize) -> Vec<T> {
        rows.chunks(pitch).flat_map(|row| [&vec![before; count], row].concat()).collect()
    }
    let (length, may_be_off) = (id_offset + case.length, case.max_k == case.length);
    let whole = Case {
        length,
        logits: behind(id_offset, f32::NEG_INFINITY, &case.logits, case.length + 1),
        allowed: case.allowed.as_ref().map(|allowed| behind(id_offset, true, allowed, case.length)),
        max_k: if may_be_off { length } else { case.max_k },
        ..case.clone()
    };
    let (shard, drawn) = (Case { id_offset, ..case.clone() }, checked(&whole));
    if may_be_off { shard.without_survivors(drawn) } else { (shard, drawn) }
}

/// Returns each kind of case with ids for a seed, with its expected result. The sizes are passed to
/// [`Case::random`].
#[must_use]
pub fn cases(seed: u64, (rows, length, max_k): (usize, usize, usize)) -> Vec<(Case, SamplingOutputs)> {
    let case = Case::random(seed, rows, length, max_k);
    let case = if seed % 3 == 2 { case.among_vocabulary() } else { case };
    let (shard, drawn) = as_shard(&case, 1 + 37 * seed as usize);
    let mut all = vec![shard.without_survivors(drawn.clone())];
    let (with_ids, of_ids) = between_empty_places(&case);
    if case.max_k == length {
        // Top-k stays off in the longer rows. It is a top-k of all tokens if the ks say so.
        let ks = case.ks.iter().map(|&k| if k as usize > length { -1 } else { k }).collect();
        all.push(Case { max_k: with_ids.length, ks, ..with_ids }.without_survivors(of_ids));
    } else {
        let columns = (0..rows * length).map(|at| (at % length) as i64).collect();
        all.push(with_ids.without_survivors(of_ids.clone()));
        all.extend([
            (with_ids, of_ids),
            (Case { ids: Some(columns), ..shard.clone() }, drawn.clone()),
            (shard, drawn),
        ]);
    }
    all
}
