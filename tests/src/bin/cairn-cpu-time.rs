//! `cairn-cpu-time PROGRAM ARGUMENT...` runs a test, and prints the CPU time of all its processes for `tests/report`.
//!
//! Daemons detach from the test that starts them. This process adopts them, so that the kernel adds their time.

#![allow(clippy::print_stderr, reason = "the test runner captures standard error")]

use std::env;
use std::io;
use std::process::{Command, ExitCode};

use nix::errno::Errno;
use nix::sys::prctl::set_child_subreaper;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};

/// A shell adds this to the number of the signal that ended a process.
const SIGNAL_CODE: i32 = 128;

fn main() -> io::Result<ExitCode> {
    let mut arguments = env::args_os().skip(1);
    let program = arguments.next().ok_or_else(|| io::Error::other("usage: cairn-cpu-time PROGRAM ARGUMENT..."))?;
    set_child_subreaper(true)?;
    let test = Command::new(program).args(arguments).spawn()?.id().cast_signed();
    let code = loop {
        match waitpid(None, None)? {
            WaitStatus::Exited(pid, code) if pid.as_raw() == test => break code,
            WaitStatus::Signaled(pid, signal, _) if pid.as_raw() == test => {
                eprintln!("the test was ended by {signal}");
                break SIGNAL_CODE + signal as i32;
            }
            _ => {}
        }
    };
    reap_exited()?;
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    eprintln!("\nCPU time: {} ms", (usage.user_time() + usage.system_time()).num_milliseconds());
    Ok(u8::try_from(code).map_or(ExitCode::FAILURE, ExitCode::from))
}

/// Reaps the processes that have exited. `tests/clean-up` kills the others.
fn reap_exited() -> nix::Result<()> {
    loop {
        match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD) => return Ok(()),
            reaped => reaped?,
        };
    }
}
