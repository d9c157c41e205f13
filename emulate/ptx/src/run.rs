//! The interpreter's main loop, in which one emulated thread executes a kernel.

use crate::arithmetic::{
    add_byte_products, binary, compare, convert, extract_bits, fused_multiply_add, permute, unary,
};
use crate::instruction::{Instruction, Memory, Operation, Shuffle, Source, Special, Target};
use crate::path::CriticalPath;
use crate::{Kernel, profile};
use cluster_topk_emulate::device::{self, Atomic, From, LoadOrder, Space, copy, mbarrier};
use cluster_topk_emulate::{Scope, set_line};
use std::collections::VecDeque;

/// The number of bits in an address within a block's shared memory. `mapa` stores the block's rank plus one
/// in the bits above.
const SHARED_BITS: u32 = 24;

/// A thread's registers.
struct Thread<'k, const PROFILES: bool> {
    registers: Vec<u64>,
    path: CriticalPath,
    parameter: &'k [u8],
    /// Instructions since the clock was last read.
    executed: u64,
    /// For a profile: of each copy in flight, the oldest first, the depth of its bytes on the thread's path.
    copy_depths: VecDeque<u32>,
}

/// Executes `kernel` as the current emulated thread.
pub(crate) fn run(kernel: &Kernel, parameter: &[u8]) {
    if profile::is_on() { run_as::<true>(kernel, parameter) } else { run_as::<false>(kernel, parameter) }
}

fn run_as<const PROFILES: bool>(kernel: &Kernel, parameter: &[u8]) {
    let path = CriticalPath::new(if PROFILES { kernel.registers } else { 0 });
    let mut thread = Thread::<PROFILES> {
        registers: vec![0; kernel.registers],
        path,
        parameter,
        executed: 0,
        copy_depths: VecDeque::new(),
    };
    let mut counts = vec![0; if PROFILES { kernel.basic_blocks + 1 } else { 0 }];
    let (mut at, mut arrival) = (0, 0);
    while let Some(Instruction { guard: (guard, runs_if), operation, line, starts_block }) =
        kernel.code.get(at)
    {
        if PROFILES {
            counts[*starts_block as usize] += 1;
            thread.path.begin(operation, *guard, 16 * thread.copy_depths.len() as u32);
        }
        at += 1;
        thread.executed += 1;
        if (thread.registers[*guard as usize] != 0) != *runs_if {
            continue;
        }
        match operation {
            Operation::Branch(to) => at = *to,
            Operation::BranchTable(index, table) => at = table[thread.get(*index) as usize],
            Operation::Return => break,
            other if thread.compute(other) => {}
            other => {
                // A wait counts as a part of its arrival, so that a mutation takes out both.
                if matches!(other, Operation::ClusterArrive | Operation::ClusterArriveRelaxed) {
                    arrival = *line;
                }
                set_line(if matches!(other, Operation::ClusterWait) { arrival } else { *line });
                thread.access(other);
            }
        }
        if PROFILES {
            thread.path.end(operation);
        }
    }
    if PROFILES {
        profile::add_lane(&counts, &thread.path);
    }
}

/// The memory that an address is in, and the address there.
fn place(memory: Memory, address: u64) -> (Space, u64) {
    match memory {
        Memory::Global => (device::global(), address),
        Memory::Shared => (device::own_shared(), address),
        Memory::Cluster => {
            let rank = (address >> SHARED_BITS).checked_sub(1).expect("`mapa` gives such addresses");
            (device::shared_of(rank as u32), address & ((1 << SHARED_BITS) - 1))
        }
    }
}

impl<const PROFILES: bool> Thread<'_, PROFILES> {
    fn get(&self, Source { register, number }: Source) -> u64 {
        if PROFILES {
            self.path.read(register);
        }
        self.registers[register as usize].wrapping_add(number)
    }

    fn all<const N: usize>(&self, sources: [Source; N]) -> [u64; N] {
        sources.map(|source| self.get(source))
    }

    fn set(&mut self, to: Target, value: u64) {
        if PROFILES {
            self.path.write(to.register);
        }
        self.registers[to.register as usize] = value & u64::MAX >> (64 - to.bits);
    }

    /// A number of 32 bits, such as an address in the block's own shared memory.
    fn word(&self, source: Source) -> u32 {
        self.get(source) as u32
    }

    /// Returns false for what it leaves to [`access`](Self::access).
    #[inline(always)]
    fn compute(&mut self, operation: &Operation) -> bool {
        match *operation {
            Operation::Move(to, from) => self.set(to, self.get(from)),
            Operation::Pack(to, ref parts, bits) => {
                let joined = parts.iter().rev().fold(0, |wide, &part| wide << bits | self.get(part));
                self.set(to, joined);
            }
            Operation::Unpack(ref parts, from, bits) => {
                let wide = self.get(from);
                for (number, part) in parts.iter().enumerate() {
                    if let Some(part) = part {
                        self.set(*part, wide >> (bits * number as u32));
                    }
                }
            }
            Operation::Special(to, special) => self.set(to, special_register(special).into()),
            Operation::Clock(to) => {
                let now = device::clock(std::mem::take(&mut self.executed) as u32);
                self.set(to, now.into());
            }
            Operation::Select(to, [a, b, condition]) => {
                self.set(to, self.get(if self.get(condition) != 0 { a } else { b }));
            }
            Operation::Compare(comparison, of, to, [a, b]) => {
                self.set(to, compare(comparison, of, self.get(a), self.get(b)).into());
            }
            Operation::Unary(function, of, to, a) => self.set(to, unary(function, of, self.get(a))),
            Operation::Binary(function, of, to, [a, b]) => {
                self.set(to, binary(function, of, self.get(a), self.get(b)));
            }
            Operation::Add(to, [a, b]) => self.set(to, self.get(a).wrapping_add(self.get(b))),
            Operation::Subtract(to, [a, b]) => self.set(to, self.get(a).wrapping_sub(self.get(b))),
            Operation::And(to, [a, b]) => self.set(to, self.get(a) & self.get(b)),
            Operation::Or(to, [a, b]) => self.set(to, self.get(a) | self.get(b)),
            Operation::Xor(to, [a, b]) => self.set(to, self.get(a) ^ self.get(b)),
            Operation::ShiftLeft32(to, [a, b]) => {
                self.set(to, self.word(a).unbounded_shl(self.word(b)).into())
            }
            Operation::ShiftRight32(to, [a, b]) => {
                self.set(to, self.word(a).unbounded_shr(self.word(b)).into())
            }
            Operation::Min32(to, [a, b]) => self.set(to, self.word(a).min(self.word(b)).into()),
            Operation::Compare32(answers, to, [a, b]) => {
                self.set(to, answers[(self.word(a).cmp(&self.word(b)) as isize + 1) as usize].into());
            }
            Operation::MultiplyAdd(to, sources) => {
                let [a, b, c] = self.all(sources);
                self.set(to, a.wrapping_mul(b).wrapping_add(c));
            }
            Operation::AddByteProducts(to, sources) => self.set(to, add_byte_products(self.all(sources))),
            Operation::FusedMultiplyAdd(to, sources, saturates) => {
                self.set(to, fused_multiply_add(self.all(sources), saturates));
            }
            Operation::FunnelShiftLeft(to, sources) => {
                let [low, high, by] = self.all(sources);
                self.set(to, (high << 32 | low & 0xffff_ffff) << (by % 32) >> 32);
            }
            Operation::Permute(to, sources) => {
                let [low, high, digits] = self.all(sources);
                self.set(to, permute(low, high, digits));
            }
            Operation::ExtractBits(of, to, sources) => {
                let [a, first, len] = self.all(sources);
                self.set(to, extract_bits(of, a, first, len));
            }
            Operation::Convert(to_type, from_type, to, a) => {
                self.set(to, convert(to_type, from_type, self.get(a)));
            }
            Operation::LoadParameter(of, to, offset) => {
                let mut bytes = [0; 8];
                let count = of.bytes() as usize;
                bytes[..count].copy_from_slice(&self.parameter[offset..offset + count]);
                self.set(to, u64::from_le_bytes(bytes));
            }
            _ => return false,
        }
        true
    }

    /// What involves memory or other threads.
    #[inline(never)]
    fn access(&mut self, operation: &Operation) {
        match *operation {
            Operation::Load(memory, of, ref targets, address) => {
                let (space, address) = place(memory, self.get(address));
                let bytes = of.bytes() * targets.len() as u32;
                if PROFILES && matches!(memory, Memory::Global) {
                    profile::read(address, bytes);
                }
                let wide = device::load(space, address, bytes);
                for (number, &to) in targets.iter().enumerate() {
                    self.set(to, (wide >> (of.bits as usize * number)) as u64 & of.mask());
                }
            }
            Operation::LoadRelaxed(of, to, address) => {
                let (scope, order) = (Scope::Device, LoadOrder::Relaxed);
                self.set(
                    to,
                    device::atomic_load(device::global(), self.get(address), of.bytes(), scope, order),
                );
            }
            Operation::Store(memory, of, address, ref sources) => {
                let (space, address) = place(memory, self.get(address));
                let element = |&source| u128::from(self.get(source) & of.mask());
                let wide = sources.iter().rev().map(element).reduce(|wide, next| wide << of.bits | next);
                device::store(space, address, of.bytes() * sources.len() as u32, wide.unwrap_or(0));
            }
            Operation::AtomicAdd(memory, scope, of, to, address, value) => {
                let ((space, address), value) = (place(memory, self.get(address)), self.get(value));
                match to {
                    Some(to) => {
                        self.set(to, device::atomic(space, address, of.bytes(), Atomic::Add(value), scope))
                    }
                    None => device::reduce_add(space, address, of.bytes(), value, scope),
                }
            }
            Operation::MapShared(to, sources) => {
                let [address, rank] = self.all(sources);
                // Whether there is such a block.
                let _ = device::shared_of(rank as u32);
                self.set(to, (rank + 1) << SHARED_BITS | address);
            }
            Operation::Fence(scope) => device::fence(scope),
            Operation::FenceProxyAsync => device::fence_proxy_async(),
            Operation::WaitForPrevious => {}
            Operation::BlockSync => device::block_sync(),
            Operation::BlockAny(to, a) => self.set(to, device::block_any(self.get(a) != 0).into()),
            Operation::BlockAll(to, a) => self.set(to, device::block_all(self.get(a) != 0).into()),
            Operation::ClusterArrive => device::cluster_arrive(),
            Operation::ClusterArriveRelaxed => device::cluster_arrive_relaxed(),
            Operation::ClusterWait => device::cluster_wait(),
            Operation::WarpSync(mask) => device::warp_sync(self.get(mask) as u32),
            Operation::Vote(vote, to, sources) => {
                let [value, mask] = self.all(sources);
                self.set(to, device::vote(mask as u32, vote, value as u32).into());
            }
            Operation::Shuffle(shuffle, to, sources) => {
                let [value, lane, mask] = self.all(sources);
                let from = match shuffle {
                    Shuffle::Lane => From::Lane(lane as u32),
                    Shuffle::Below => From::Below(lane as u32),
                    Shuffle::Xor => From::Xor(lane as u32),
                };
                self.set(to, device::shuffle(mask as u32, value, from));
            }
            Operation::BarrierInit(at, arrivals) => mbarrier::init(self.word(at), self.get(arrivals) as u32),
            Operation::BarrierArrive(at) => mbarrier::arrive(self.word(at)),
            Operation::BarrierArriveExpect(at, bytes) => {
                mbarrier::arrive_expect(self.word(at), self.get(bytes) as u32);
            }
            Operation::BarrierTryWait(to, at, parity) => {
                self.set(to, mbarrier::try_wait(self.word(at), self.get(parity) as u32).into());
            }
            Operation::BulkCopy(to, from, bytes, barrier) => {
                let bytes = self.get(bytes) as u32;
                profile::read(self.get(from), bytes);
                mbarrier::bulk_copy(self.word(to), bytes, self.get(from), bytes, self.word(barrier));
            }
            Operation::Copy(to, from) => {
                let (to, from) = (self.word(to), self.get(from));
                copy::start(to, from);
                if PROFILES {
                    profile::read(from, 16);
                    self.copy_depths.push_back(self.path.load_depth());
                }
            }
            Operation::CommitCopies => copy::commit(),
            Operation::WaitForCopies(pending) => {
                let landed = copy::wait(self.word(pending));
                if PROFILES {
                    self.path.loads = self.copy_depths.drain(..landed).fold(self.path.loads, u32::max);
                }
            }
            // Nothing but the address is checked.
            Operation::Prefetch(from) => _ = device::load(device::global(), self.get(from), 1),
            Operation::BulkPrefetch(from, bytes) => {
                mbarrier::bulk_prefetch(self.get(from), self.get(bytes) as u32);
            }
            _ => unreachable!("no access"),
        }
    }
}

fn special_register(special: Special) -> u32 {
    let lane = device::thread_index() % 32;
    match special {
        Special::ThreadIndex => device::thread_index(),
        Special::BlockIndex => device::block_index(),
        Special::Blocks => device::grid_blocks(),
        Special::Lane => lane,
        Special::LanesBelow => (1 << lane) - 1,
        Special::ClusterIndex => device::block_index() / device::cluster_width(),
        Special::ClusterRank => device::cluster_rank(),
        Special::ClusterWidth => device::cluster_width(),
    }
}
