//! The usual path: a row of floats that fits the registers of its group, and that one pass decides.
//! [`UsualRows`] says which calls have such rows.
//!
//! ```text
//! load keys, length and page entries, all at once       tile
//! count the keys in buckets of equal width
//! one warp finds the splitter                           splitter, plateau
//! list the keys that are better; send the splitter's to the leader
//! each block writes its list, while the leader ranks    output
//! ```
//!
//! The buckets only have to keep the order of the keys, since those of the splitter are ranked exactly. So
//! their range is an estimate, and a key's bucket takes two multiplications. A row with a NaN, or with too
//! many different keys in its splitter, is left to the general path, and nothing is written.

mod ascending;
mod output;
mod plateau;
mod splitter;
mod tile;

use super::group::Group;
use super::list::rank_undecided;
use super::marks::each_bit;
use super::{IS_ASCENDING, Memory};
use crate::arch::global::Global;
use crate::arch::parameter::Parameter;
use crate::arch::shared::Shared;
use crate::arch::{Vec16, begin_stage, block, thread};
use crate::primitives::ordered_key::Key;
use crate::primitives::strided;
use crate::primitives::ties::Preference;
use cluster_topk_abi::params::{Flags, ServingParams, UsualFlags, UsualRows};
use output::Output;
use splitter::{BUCKETS, Splitter};
use tile::Tile;

/// Selects from the row of this block's cluster. Returns false if the general path must.
///
/// # Safety
///
/// All threads of the cluster call it together, before anything else. The parameter describes live device
/// memory, and has these `rows`.
#[inline(always)]
pub(super) unsafe fn select<K: Key, const THREADS: u32, const IN_CLUSTER: bool>(
    rows: &UsualRows,
    parameter: Parameter<ServingParams>,
) -> bool {
    begin_stage!("load");
    let cluster = Group::<THREADS, IN_CLUSTER>::whole();
    let thread_index = thread::index();
    let number = Group::<THREADS, IN_CLUSTER>::number();
    let held = const { THREADS * UsualRows::KEYS_OF_THREAD };
    let first = cluster.rank * held;
    let (length_index, fewer) = rows.length_of(number);
    let load_length = || {
        Global::<u32>::new(rows.lengths, u64::MAX).load_here_if(
            length_index.into(),
            rows.lengths != 0,
            rows.bound,
        )
    };
    let length =
        |given: u32| if given & rows.negative == 0 { given.saturating_sub(fewer).min(rows.bound) } else { 0 };
    // A branch, so that early loads do not wait for the length.
    let loaded = if rows.early_len == 0 { length(load_length()) } else { rows.early_len };
    if rows.early_len == 0 && loaded > cluster.size * held {
        return false;
    }
    let vectors = Tile::<K>::load(rows, number, first, loaded);
    let output = Output::<K, THREADS>::of(rows, parameter, number, first);
    let given = load_length();
    let entry = output.load_entry(loaded);
    let len = length(given);
    let k = rows.k;
    if len > cluster.size * held {
        return false;
    }
    let group = if len > held { cluster } else { Group::ALONE };
    if cluster.rank >= group.size {
        return true;
    }
    output.keep_entry(entry);
    if len <= k {
        block::sync();
        strided(thread_index, len, THREADS)
            .for_each(|index| output.write(index, index, output.translated(index)));
        output.finish(len);
        return true;
    }
    let counts = Shared::<u32>::carve(Memory::COUNTERS, (Memory::HISTOGRAM - Memory::COUNTERS) / 4 + BUCKETS);
    strided(4 * thread_index, counts.len(), 4 * THREADS).for_each(|at| counts.store16(at, Vec16([0; 4])));
    let tile = Tile::<K>::of(rows.has, vectors, len.saturating_sub(first));
    let splitter = match tile.buckets(group, rows.huge) {
        Some(buckets) => {
            tile.count(buckets);
            let splitter = Splitter::find(group, k);
            let [better, within] = tile.marks(buckets, splitter.bucket);
            if splitter.count <= UsualRows::RANKED {
                Some((splitter, [better, within]))
            } else {
                let is_reversed = rows.has.contains(UsualFlags::PREFER_LARGER_INDEX);
                let selected =
                    plateau::select(&tile, len.saturating_sub(first), within, group, k, is_reversed);
                selected.map(|(splitter, marks)| (splitter, [marks, 0]))
            }
        }
        None => None,
    };
    let Some((splitter, [better, within])) = splitter else {
        // The general path clears what other threads may still be reading.
        group.sync();
        return false;
    };

    if IS_ASCENDING {
        let preference = Preference::of(Flags::from_bits_retain(rows.has.bits()), len);
        let (winners, won_ahead) = ascending::winners(group, &tile, first, preference, splitter, within);
        let list = Shared::<u32>::carve(rows.memory[0], k);
        ascending::write(&output, list, first, better | winners, splitter.better_ahead + won_ahead);
        if group.rank == 0 {
            output.finish(k);
        }
        return true;
    }

    begin_stage!("list");
    let counter = |nth| Shared::<u32>::carve(Memory::COUNTERS, 4).slice(nth, 1);
    let list = Shared::<u32>::carve(rows.memory[0], k);
    let preference = Preference::of(Flags::from_bits_retain(rows.has.bits()), len);
    let undecided = Shared::<u64>::carve(Memory::UNDECIDED, UsualRows::RANKED);
    let translated = Shared::<u32>::carve(Memory::ROWS, UsualRows::RANKED);
    let mut next = if better == 0 { 0 } else { counter(Memory::LISTED).fetch_add(0, better.count_ones()) };
    each_bit(better, |bit| {
        list.store(next, thread_index << 5 | bit);
        next += 1;
    });
    each_bit(within, |bit| {
        let at = Tile::<K>::place(thread_index, bit);
        let place = splitter.ahead + counter(Memory::SENT).fetch_add(0, 1);
        let item = u64::from(tile.ordered(bit)) << 32 | u64::from(preference.of_index(first + at));
        group.send(undecided, place, item);
        group.send(translated, place, output.translated(at));
    });
    group.sync_around(|| {
        begin_stage!("write");
        // The splitter's items come first. The last threads begin, since the first ones rank.
        for nth in strided(THREADS - 1 - thread_index, counter(Memory::LISTED).load(0), THREADS) {
            let mark = list.load(nth);
            let at = Tile::<K>::place(mark >> 5, mark & 31);
            output.write(splitter.rank + splitter.better_ahead + nth, first + at, output.translated(at));
        }
    });
    if group.rank == 0 {
        rank_undecided::<THREADS>(undecided, splitter.count, splitter.rank, |rank, at, item| {
            output.write(rank, preference.index_of(item), translated.load(at));
        });
        output.finish(k);
    }
    true
}
