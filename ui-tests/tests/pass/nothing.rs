//! Beside a program that compiles, trybuild generates code for the mistakes, too.

fn main() {}
