//! The kernel for prefills: thousands of rows of floats, of which a large share is selected. Such a call
//! spends its time on memory and on the instructions of all warps, so this kernel reads a row once and does
//! little for each key.
//!
//! A small block takes a [`row`]. It holds no keys, but a byte for each: its [`code`], which is the number of
//! its bucket. So its work follows the row's length, and ten or more blocks share a multiprocessor.
//!
//! | step | module |
//! | --- | --- |
//! | a sample of 128 keys gives the range of the buckets | [`code`] |
//! | read the row: count the codes, and keep them in shared memory | [`count`] |
//! | find the *splitter*, the bucket of the k-th key | [`splitter`] |
//! | compare the codes with it: a bitmap of the better keys, and the splitter's own | [`chunk`] |
//! | load the latter again, rank them, and add the winners to the bitmap | [`rank`] |
//! | turn the bitmap into indices, which therefore ascend | [`list`] |
//! | translate and write these | [`output`] |
//!
//! A NaN or a *crowded* splitter, which has too many keys to rank, leads to further passes that [`narrow`]
//! it. If it stays crowded, its keys are [`ties`]. So every row is decided here, and under any contract the
//! result is the same.
//!
//! If keys change while the kernel runs, the result is arbitrary. But a pass counts exactly the codes that it
//! keeps, so the bitmap always has `k` bits, and no access is out of bounds.

mod chunk;
mod code;
mod count;
mod list;
mod memory;
mod narrow;
mod output;
mod rank;
mod row;
mod splitter;
mod ties;

use crate::arch::parameter::Parameter;
use crate::primitives::ordered_key::Key;
use cluster_topk_abi::params::PrefillParams;
use code::FloatCode;
use count::Pass;
use row::Row;
use splitter::Splitter;

/// Selects from the row of this block. Each thread has `AT_ONCE` vectors of keys in flight.
///
/// # Safety
///
/// Launched as the planner says: with a block of `THREADS` threads for each row, and the shared memory of
/// [`PrefillParams::memory`]. The parameter describes live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const AT_ONCE: usize>(parameter: Parameter<PrefillParams>) {
    let row = &Row::<K, THREADS>::of_block(parameter);
    output::prefetch_pages(row);
    if row.has_choice() {
        let pass = Pass::<K, THREADS, AT_ONCE>::begin(row);
        let has_nan = pass.count_floats(FloatCode::of_sample(row));
        let mut splitter = Splitter::find(row);
        if has_nan || splitter.is_crowded(THREADS) {
            splitter = narrow::until_decided(row, splitter);
        }
        if splitter.is_crowded(THREADS) {
            ties::mark_preferred(row, splitter);
        } else {
            rank::mark_best(row, splitter);
        }
        list::marked_keys(row);
    } else {
        list::first_keys(row);
    }
    output::write(row);
}
