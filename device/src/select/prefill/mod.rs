//! The kernel for the prefill phase of a language model, whose calls select a large fraction of the keys from
//! thousands of rows of floats. Such a call is limited by memory bandwidth and instruction throughput, so the
//! kernel normally reads each row once and does little work per key.
//!
//! A small block handles one [`row`]. Instead of the keys, it stores one byte per key: the key's [`code`],
//! which is the number of its bucket. The block's work is proportional to the row's length, and it needs so
//! little shared memory that many blocks fit on an SM.
//!
//! | step | module |
//! | --- | --- |
//! | estimate the range of the buckets from a sample of 128 keys | [`code`] |
//! | read the row, count the codes, and keep them in shared memory | [`count`] |
//! | find the *splitter*, the bucket that contains the k-th key | [`splitter`] |
//! | compare each code with the splitter, to get a bitmap of the better keys and to find the splitter's keys | [`chunk`] |
//! | reload the splitter's keys, rank them, and add the selected ones to the bitmap | [`rank`] |
//! | convert the bitmap to indices, which come out in ascending order | [`list`] |
//! | translate the indices and write them | [`output`] |
//!
//! Reading and counting is one *counting pass*. If the row has a NaN, or the splitter is *overfull* (it has
//! too many keys to rank), further passes [`narrow`] the splitter. If it is still overfull after that, all of
//! its keys are equal, and [`ties`] selects among them by index. The kernel therefore never falls back to
//! another algorithm. It always breaks ties by index, so it selects the same keys whether or not the call
//! asks for a deterministic result.
//!
//! If the keys change while the kernel runs, the result is arbitrary. But a pass counts exactly the codes
//! that it stores, so the bitmap always has `k` bits set, and no access is out of bounds.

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
use code::FloatEncoder;
use count::PrefillCountPass;
use row::PrefillRow;
use splitter::PrefillSplitter;

/// The body of the kernel. Each block selects the k best keys of one row. While it reads the row, each thread
/// has `VECTORS_IN_FLIGHT` 16-byte loads in flight.
///
/// # Safety
///
/// The launch must have one block of `THREADS` threads per row, and the dynamic shared memory that
/// [`PrefillParams::memory`] describes. `parameter` must describe live device memory.
#[inline(always)]
pub unsafe fn run<K: Key, const THREADS: u32, const VECTORS_IN_FLIGHT: usize>(
    parameter: Parameter<PrefillParams>,
) {
    let row = &PrefillRow::<K, THREADS>::for_block(parameter);
    output::prefetch_page_table(row);
    if row.needs_selection() {
        let pass = PrefillCountPass::<K, THREADS, VECTORS_IN_FLIGHT>::begin(row);
        let has_nan = pass.count_floats(FloatEncoder::from_sample(row));
        let mut splitter = PrefillSplitter::find(row);
        if has_nan || splitter.is_overfull(THREADS) {
            splitter = narrow::refine_splitter(row, splitter);
        }
        if splitter.is_overfull(THREADS) {
            ties::select_preferred(row, splitter);
        } else {
            rank::select_by_ranking(row, splitter);
        }
        list::build_from_bitmap(row);
    } else {
        list::build_from_first_keys(row);
    }
    output::write(row);
}
