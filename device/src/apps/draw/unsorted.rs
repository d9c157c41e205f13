//! Draws from a whole row without sorting it, behind a selection of its best token. Top-k, top-p and the draw
//! are [a selection each](cluster_topk_abi::params::DrawRule::draw_unsorted), by count or by units.

use super::search::Search;
use super::vocabulary::{Logits, Tiles};
use super::{NO_TOKEN, Row};
use crate::arch::{Scalar, thread};
use cluster_topk_abi::params::DrawParams;

/// # Safety
///
/// Launched as [the module](super) says, with a thread for each bucket and [`DrawParams::SHARED_BYTES`];
/// `params` describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Scalar>(params: &DrawParams) {
    let row = Row::<K>::of(params);
    let (rule, logits) = (row.rule, Logits::<K>::of(&params.vocabulary, params.is_bf16));
    if row.k <= 1 {
        if thread::index() == 0 {
            row.write(if row.k == 0 {
                (NO_TOKEN, f32::NEG_INFINITY)
            } else {
                (row.words(params.candidates).load(0), 0.0)
            });
        }
        return;
    }
    let search = Search::begin(&logits, rule, false);
    let (_, all) = search.count(Tiles::MAX, u32::MAX);
    let drawn = rule
        .draw_unsorted((row.k, all), row.random, |measure, target| search.find(Tiles::MAX, measure, target));
    if thread::index() == 0 {
        row.write(drawn);
    }
}
