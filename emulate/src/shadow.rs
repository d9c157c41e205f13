//! The race detector's shadow memory, which records the recent accesses to each word.
//!
//! The method follows FastTrack. It keeps only the last write and the reads since then, because a write must
//! be ordered after all earlier accesses. Atomic accesses are a third kind. They conflict with plain reads
//! and writes, and with each other if their scopes do not include both threads.
//!
//! Memory is tracked in four-byte words. Once part of a word is accessed, its bytes are tracked separately.

mod cell;

use crate::clock::{ENGINE, NOBODY, Tid, View};
use crate::site::{Op, Site};
use cell::Cell;
use std::panic::Location;

/// The set of threads for which an atomic operation is atomic, or that a fence orders accesses for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// The threads of the block.
    Block,
    /// The threads of the cluster.
    Cluster,
    /// All threads of the GPU.
    Device,
}

/// The kind of a memory access. `Atomic` is an atomic store or read-modify-write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AccessKind {
    Read,
    Write,
    AtomicRead(Scope),
    Atomic(Scope),
}

/// The thread that makes an access, with the state that the race detector needs to check it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accessor<'a> {
    pub(crate) tid: Tid,
    pub(crate) clock: u32,
    pub(crate) site: Site,
    pub(crate) view: &'a View,
    pub(crate) threads: u32,
    pub(crate) cluster_width: u32,
}

impl Accessor<'_> {
    /// Returns whether the access that thread `tid` made at `clock` happens before this thread's operation.
    #[inline]
    pub(crate) fn knows(&self, tid: Tid, clock: u32) -> bool {
        if tid == self.tid {
            return true;
        }
        let (key, index) = if tid >= ENGINE { (tid, 0) } else { (tid / self.threads, tid % self.threads) };
        self.view.get(key, index as usize) >= clock
    }

    #[inline]
    const fn block(&self) -> u32 {
        self.tid / self.threads
    }

    /// Whether `scope` holds both this thread and `tid`.
    fn shares(&self, tid: Tid, scope: Scope) -> bool {
        let (own, other) = (self.tid / self.threads, tid / self.threads);
        match scope {
            Scope::Block => own == other,
            Scope::Cluster => own / self.cluster_width == other / self.cluster_width,
            Scope::Device => true,
        }
    }
}

/// A recorded access.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) tid: Tid,
    pub(crate) clock: u32,
    pub(crate) how: AccessKind,
    // A `Site` in two parts and without its line, which takes 8 bytes less: a word's cell fills a cache
    // line.
    op: Op,
    at: &'static Location<'static>,
}

impl Access {
    const fn new(tid: Tid, clock: u32, how: AccessKind, site: Site) -> Self {
        Self { tid, clock, how, op: site.op, at: site.at }
    }

    pub(crate) const fn site(&self) -> Site {
        Site { op: self.op, at: self.at, line: 0 }
    }
}

#[derive(Clone, Debug)]
enum Word {
    Whole(Cell),
    Bytes(Box<[Cell; 4]>),
}

/// The shadow memory of one buffer, or of one block's shared memory.
#[derive(Debug)]
pub(crate) struct Shadow {
    /// A page is made when it is first accessed: a launch touches little of most memories.
    pages: Vec<Option<Box<[Word]>>>,
}

/// The words of a page.
const PAGE: usize = 256;

impl Shadow {
    pub(crate) fn new(bytes: usize) -> Self {
        Self { pages: vec![None; bytes.div_ceil(4 * PAGE)] }
    }

    /// Checks and records an access to `len` bytes, starting at byte offset `from`.
    ///
    /// # Errors
    ///
    /// Returns an earlier access that races with this one.
    pub(crate) fn access(
        &mut self,
        from: usize,
        len: usize,
        how: AccessKind,
        by: &Accessor<'_>,
    ) -> Result<(), Access> {
        self.cells(from, len, |cell| cell.access(how, by))
    }

    /// Records a write by a [copy engine](ENGINE), which replaces all recorded accesses without checking
    /// them.
    pub(crate) fn engine_write(&mut self, from: usize, len: usize, engine: Tid, clock: u32, site: Site) {
        debug_assert!((ENGINE..NOBODY).contains(&engine));
        let write = Access::new(engine, clock, AccessKind::Write, site);
        let done: Result<(), ()> = self.cells(from, len, |cell| {
            *cell = Cell::written(write);
            Ok(())
        });
        debug_assert!(done.is_ok());
    }

    /// Returns the recorded accesses to `len` bytes at offset `from`. Most accesses that repeat a thread and
    /// clock are left out.
    pub(crate) fn accesses(&mut self, from: usize, len: usize) -> Vec<Access> {
        let mut all: Vec<Access> = Vec::new();
        let done: Result<(), ()> = self.cells(from, len, |cell| {
            for access in cell.accesses() {
                // Neighbours are mostly alike.
                let same = |old: &&Access| old.tid == access.tid && old.clock == access.clock;
                if all.iter().rev().take(64).find(same).is_none() {
                    all.push(*access);
                }
            }
            Ok(())
        });
        debug_assert!(done.is_ok());
        all
    }

    fn cells<E>(
        &mut self,
        from: usize,
        len: usize,
        mut f: impl FnMut(&mut Cell) -> Result<(), E>,
    ) -> Result<(), E> {
        let end = from + len;
        let mut at = from;
        while at < end {
            let until = (at / 4 * 4 + 4).min(end);
            let new = || (0..PAGE).map(|_| Word::Whole(Cell::default())).collect();
            let word = &mut self.pages[at / 4 / PAGE].get_or_insert_with(new)[at / 4 % PAGE];
            match word {
                Word::Whole(cell) if until - at == 4 => f(cell)?,
                Word::Whole(cell) => {
                    let cell = cell.clone();
                    let mut bytes = Box::new([cell.clone(), cell.clone(), cell.clone(), cell]);
                    let done = bytes[at % 4..=(until - 1) % 4].iter_mut().try_for_each(&mut f);
                    *word = Word::Bytes(bytes);
                    done?;
                }
                Word::Bytes(bytes) => bytes[at % 4..=(until - 1) % 4].iter_mut().try_for_each(&mut f)?,
            }
            at = until;
        }
        Ok(())
    }
}
