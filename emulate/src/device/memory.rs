//! Loads, stores, atomic operations and fences.

use super::{block_index, here};
use crate::fault::Rule;
use crate::machine::{self, Machine, Outcome};
use crate::operation::{order, step};
use crate::shadow::Scope;
use crate::site::Op;

/// The memory that an address refers to: global memory, or one block's shared memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space(machine::Space);

/// Returns the global memory space. Its addresses come from [`Memory`](crate::Memory).
#[must_use]
pub const fn global() -> Space {
    Space(machine::Space::Global)
}

/// Returns the shared memory of the calling thread's block. Its addresses are byte offsets.
#[must_use]
pub fn own_shared() -> Space {
    Space(machine::Space::Shared(block_index()))
}

/// Returns the shared memory of block `rank` in the cluster, like `mapa`. This does not access the memory.
#[must_use]
#[track_caller]
pub fn shared_of(rank: u32) -> Space {
    let who = here();
    let block = step(Op::Map, |m| m.peer(rank));
    debug_assert_eq!(block / who.cluster_width, who.block / who.cluster_width);
    Space(machine::Space::Shared(block))
}

/// Faults unless `offset` is a multiple of `align`. Bounds are checked only at each access, so an array that
/// is never accessed need not fit in the launch's shared memory.
#[track_caller]
pub fn check_aligned(offset: u32, align: u32) {
    if !offset.is_multiple_of(align) {
        broken(Op::Carve, Rule::Misaligned, || format!("offset {offset} is not a multiple of {align}"));
    }
}

/// Stops the launch with a fault, because `op` used `index` in an array of `len` elements.
#[cold]
#[track_caller]
pub fn index_out_of_bounds(op: Op, index: u64, len: u64) {
    broken(op, Rule::OutOfBounds, || format!("index {index} of an array of {len}"));
}

#[cold]
#[track_caller]
fn broken(op: Op, rule: Rule, detail: impl Fn() -> String) {
    step(op, |m| Outcome::<()>::Err(m.fault(rule, detail())));
}

/// Loads `bytes` bytes (1, 2, 4, 8 or 16) from `address`.
#[track_caller]
pub fn load(space: Space, address: u64, bytes: u32) -> u128 {
    let op = if bytes == 16 { Op::Load16 } else { Op::Load };
    step(op, |m| m.load(space.0, address, bytes, false))
}

/// Loads like [`load`], and faults if this launch has written the location.
#[track_caller]
pub fn load_constant(space: Space, address: u64, bytes: u32) -> u128 {
    step(Op::LoadConstant, |m| m.load(space.0, address, bytes, true))
}

/// Stores the low `bytes` bytes (1, 2, 4, 8 or 16) of `value` at `address`.
#[track_caller]
pub fn store(space: Space, address: u64, bytes: u32, value: u128) {
    let op = if bytes == 16 { Op::Store16 } else { Op::Store };
    step(op, |m| m.store(space.0, address, bytes, value));
}

/// The operation of an atomic read-modify-write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Atomic {
    /// Adds this value, wrapping on overflow.
    Add(u64),
}

/// Atomically modifies `bytes` bytes (4 or 8) and returns the old value, like `atom.relaxed`.
#[track_caller]
pub fn atomic(space: Space, address: u64, bytes: u32, what: Atomic, scope: Scope) -> u64 {
    step(Op::FetchAdd, |m| rmw(m, (space, address, bytes), what, scope))
}

/// Adds atomically without returning the old value, like `red.relaxed.add`.
#[track_caller]
pub fn reduce_add(space: Space, address: u64, bytes: u32, value: u64, scope: Scope) {
    step(Op::Add, |m| rmw(m, (space, address, bytes), Atomic::Add(value), scope));
}

fn rmw(m: &mut Machine, at: (Space, u64, u32), Atomic::Add(value): Atomic, scope: Scope) -> Outcome<u64> {
    m.atomic(at.0.0, at.1, at.2, scope, false, false, |old| Some(old.wrapping_add(value)), true)
}

/// The memory order of a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadOrder {
    /// `ld.relaxed`.
    Relaxed,
    /// `ld.acquire`.
    Acquire,
}

/// The memory order of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreOrder {
    /// `st.relaxed`.
    Relaxed,
    /// `st.release`.
    Release,
}

/// Atomically loads `bytes` bytes (4 or 8) from `address`.
#[track_caller]
pub fn atomic_load(space: Space, address: u64, bytes: u32, scope: Scope, order: LoadOrder) -> u64 {
    let (op, acquires) = match order {
        LoadOrder::Relaxed => (Op::LoadRelaxed, false),
        LoadOrder::Acquire => (Op::LoadAcquire, true),
    };
    step(op, |m| m.atomic(space.0, address, bytes, scope, acquires, false, |_| None, true))
}

/// Atomically stores `bytes` bytes (4 or 8) at `address`.
#[track_caller]
pub fn atomic_store(space: Space, address: u64, bytes: u32, value: u64, scope: Scope, order: StoreOrder) {
    let (op, releases) = match order {
        StoreOrder::Relaxed => (Op::StoreRelaxed, false),
        StoreOrder::Release => (Op::StoreRelease, true),
    };
    step(op, |m| m.atomic(space.0, address, bytes, scope, false, releases, |_| Some(value), false));
}

/// Emulates `fence.acq_rel` at the given scope.
#[track_caller]
pub fn fence(scope: Scope) {
    let op = match scope {
        Scope::Block => Op::FenceBlock,
        Scope::Cluster => Op::FenceCluster,
        Scope::Device => Op::FenceDevice,
    };
    order(op, |m| {
        m.fence(scope);
        Ok(())
    });
}

/// Orders the thread's earlier accesses before later bulk copies, like `fence.proxy.async`.
#[track_caller]
pub fn fence_proxy_async() {
    order(Op::FenceProxyAsync, |m| {
        m.fence_proxy_async();
        Ok(())
    });
}
