//! Adds sorted items to sorted results in host memory. One walk along both takes the place of a selection.

use super::{Best, Goal, NO_ID};
use crate::call::worst_key;
use crate::cpu::Cpu;
use crate::cpu::threshold::Order;
use crate::key::Key;
use crate::memory::HostMemory;
use crate::requirement::Contract;
use core::hint::select_unpredictable;

/// The column behind the items of a short row.
const NO_COLUMN: i32 = -1;

/// The items that have been selected from a chunk: `length` places for each query, the best first.
pub(super) struct Selected<'s, K> {
    pub(super) keys: &'s [K],
    pub(super) columns: &'s [i32],
    pub(super) length: usize,
}

impl Goal {
    fn order<K: Key>(self) -> Order<K> {
        Order::new(self.direction, self.nans, self.by_magnitude, Contract::DEFAULT)
    }
}

impl<K: Key> Best<'_, K, HostMemory> {
    /// Whether each row has its best item first, and its empty places last. A caller may resume from any.
    pub(super) fn is_sorted(&self, goal: Goal) -> bool {
        let (order, places) = (goal.order::<K>(), goal.queries * goal.k);
        let rows = self.keys[..places].chunks_exact(goal.k).zip(self.ids[..places].chunks_exact(goal.k));
        rows.fold(true, |all, (keys, ids)| {
            keys.array_windows().zip(ids.array_windows()).fold(all, |all, (&[key, next], &[id, of_next])| {
                all & ((of_next == NO_ID) | (id != NO_ID) & (order.rank(key) >= order.rank(next)))
            })
        })
    }

    /// Merges the `selected` items with those of the rows, if these are `held`. Equal keys keep the order in
    /// which they came. `id` gets a query and a column.
    pub(super) fn add_sorted(
        &mut self,
        (cpu, goal, is_held): (&Cpu, Goal, bool),
        selected: &Selected<'_, K>,
        id: impl Fn(usize, i32) -> i64 + Sync,
    ) {
        let Goal { queries, k, .. } = goal;
        let (order, worst) = (goal.order::<K>(), worst_key(goal.direction, goal.by_magnitude));
        let per_task = queries.div_ceil(4 * cpu.threads());
        let (keys, ids) = (&mut self.keys[..queries * k], &mut self.ids[..queries * k]);
        let mut tasks = Vec::from_iter(keys.chunks_mut(per_task * k).zip(ids.chunks_mut(per_task * k)));
        cpu.share(&mut tasks, (queries * k) as u64, 1, |first, tasks| {
            for (task, (keys, ids)) in (first..).zip(tasks) {
                let rows = keys.chunks_exact_mut(k).zip(ids.chunks_exact_mut(k));
                for (query, (keys, ids)) in (task * per_task..).zip(rows) {
                    let places = query * selected.length..(query + 1) * selected.length;
                    let (new, columns) = (&selected.keys[places.clone()], &selected.columns[places]);
                    let counts = [if is_held { items(ids, NO_ID) } else { 0 }, items(columns, NO_COLUMN)];
                    let all = add_to_row(order, (keys, ids), (new, |nth| id(query, columns[nth])), counts);
                    if all < k {
                        keys[all..].fill(worst);
                        ids[all..].fill(NO_ID);
                    }
                }
            }
        });
    }
}

/// How many places of a row come before the empty ones.
#[inline(always)]
fn items<T: Copy + PartialEq>(row: &[T], empty: T) -> usize {
    if row.last() != Some(&empty) { row.len() } else { row.partition_point(|&own| own != empty) }
}

/// Merges so many `held` items of a row with so many `added` ones, and returns how many it has then.
#[inline(always)]
fn add_to_row<K: Key>(
    order: Order<K>,
    (keys, ids): (&mut [K], &mut [i64]),
    (new, id): (&[K], impl Fn(usize) -> i64),
    [held, added]: [usize; 2],
) -> usize {
    let all = keys.len().min(held + added);
    // A new item gets a place if it is better than the held one that would otherwise have the last.
    let (sure, most) = (all - held.min(all), added.min(all));
    let taken =
        sure + (sure..most).filter(|&nth| order.rank(new[nth]) > order.rank(keys[all - 1 - nth])).count();
    // From the back, no held item is overwritten before it has moved. The first ones stay where they are.
    let (mut held, mut added) = (all - taken, taken);
    while added > 0 && held > 0 {
        let (own, other) = ((keys[held - 1], ids[held - 1]), (new[added - 1], id(added - 1)));
        let is_own_last = order.rank(own.0) < order.rank(other.0);
        keys[held + added - 1] = select_unpredictable(is_own_last, own.0, other.0);
        ids[held + added - 1] = select_unpredictable(is_own_last, own.1, other.1);
        (held, added) = (held - usize::from(is_own_last), added - usize::from(!is_own_last));
    }
    for nth in 0..added {
        (keys[nth], ids[nth]) = (new[nth], id(nth));
    }
    all
}
