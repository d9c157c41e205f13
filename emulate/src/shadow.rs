//! Who touched which word last: the race detector's memory, beside the memory it watches.
//!
//! After FastTrack: of writes the last one suffices, of reads those since, since a write must be ordered
//! after all of them. Atomic accesses are a third kind: they conflict with the other two, and with each other
//! where their scopes do not cover both threads. Watched in words of four bytes; a word that is accessed in
//! part is watched by bytes from then on.

mod cell;

use crate::clock::{ENGINE, NOBODY, Tid, View};
use crate::site::{Op, Site};
use cell::Cell;
use std::panic::Location;

/// The threads among which an atomic operation is one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Scope {
    /// The threads of the block.
    Block,
    /// The threads of the cluster.
    Cluster,
    /// All threads of the GPU.
    Device,
}

/// How memory is accessed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum How {
    Read,
    Write,
    AtomicRead(Scope),
    Atomic(Scope),
}

/// Who accesses, and what it knows of the others.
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
    /// Whether an access happens before what this thread does next.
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

/// An access that happened.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access {
    pub(crate) tid: Tid,
    pub(crate) clock: u32,
    pub(crate) how: How,
    // A `Site` in two parts and without its line, which takes 8 bytes less: a word's cell fills a cache
    // line.
    op: Op,
    at: &'static Location<'static>,
}

impl Access {
    const fn new(tid: Tid, clock: u32, how: How, site: Site) -> Self {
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

/// The shadow of a range of memory.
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

    /// Notes an access to `len` bytes from byte `from` on.
    ///
    /// # Errors
    ///
    /// An earlier access that conflicts with it.
    pub(crate) fn access(
        &mut self,
        from: usize,
        len: usize,
        how: How,
        by: &Accessor<'_>,
    ) -> Result<(), Access> {
        self.cells(from, len, |cell| cell.access(how, by))
    }

    /// Notes that a copy engine wrote the bytes, whatever was there.
    pub(crate) fn engine_write(&mut self, from: usize, len: usize, engine: Tid, clock: u32, site: Site) {
        debug_assert!((ENGINE..NOBODY).contains(&engine));
        let write = Access::new(engine, clock, How::Write, site);
        let done: Result<(), ()> = self.cells(from, len, |cell| {
            *cell = Cell::written(write);
            Ok(())
        });
        debug_assert!(done.is_ok());
    }

    /// The accesses noted for the bytes, each thread's once an epoch.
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
