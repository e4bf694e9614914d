//! `certus dev --tour`: a demonstration in steps. A step succeeds only if its effect was observed.

mod failover;
mod refusals;
mod renewal;
mod revocation;
mod state;

use std::path::Path;
use std::time::Instant;

use certus_cli::output::terminal::{Exit, Terminal};
use certus_pki::Diagnostic;
use serde::Serialize;

use crate::commands::duration;
use state::TourState;

/// The number of steps, for the summary after a failure.
const STEPS: usize = 9;

#[derive(Serialize)]
struct Report {
    steps: Vec<StepData>,
    observed: usize,
    of: usize,
    took_ms: f64,
}

#[derive(Serialize)]
struct StepData {
    name: &'static str,
    observed: bool,
    took_ms: f64,
    detail: String,
}

/// Runs the steps and prints each result.
struct StepRunner {
    terminal: Terminal,
    start: Instant,
    steps: Vec<StepData>,
}

/// Runs the tour in `dir`.
pub(crate) async fn play(terminal: Terminal, dir: &Path) -> Result<Exit, Diagnostic> {
    let mut runner = StepRunner { terminal, start: Instant::now(), steps: Vec::new() };
    let outcome = steps(&mut runner, dir).await;
    runner.finish();
    outcome.map(|()| Exit::Done)
}

async fn steps(runner: &mut StepRunner, dir: &Path) -> Result<(), Diagnostic> {
    let mut tour = runner.init_cluster(dir).await?;
    let outcome = run_steps(runner, &mut tour).await;
    tour.end().await;
    outcome
}

async fn run_steps(runner: &mut StepRunner, tour: &mut TourState) -> Result<(), Diagnostic> {
    runner.step("join four workers with a token each", tour.join()).await?;
    runner.step("call the service through the proxy", tour.call()).await?;
    runner.step("refuse a client without a certificate", refusals::no_certificate(tour)).await?;
    runner.step("refuse a certificate of another CA", refusals::another_ca(tour)).await?;
    runner.step("refuse a worker that poses as a manager", refusals::posing_as_manager(tour)).await?;
    runner.step("kill one of two replicas", failover::after_a_crash(tour)).await?;
    runner.step("renew web-1 with a new key", renewal::with_a_new_key(tour)).await?;
    runner.step("revoke web-2", revocation::of_the_caller(tour)).await
}

impl StepRunner {
    /// Runs the first step, which creates the cluster for the others.
    async fn init_cluster(&mut self, dir: &Path) -> Result<TourState, Diagnostic> {
        let start = Instant::now();
        let created = TourState::begin(dir).await;
        let (result, tour) = match created {
            Ok((tour, detail)) => (Ok(detail), Ok(tour)),
            Err(why) => (Err(why.clone()), Err(why)),
        };
        self.record("initialise a cluster", start, result)?;
        tour
    }

    async fn step(
        &mut self,
        name: &'static str,
        step: impl Future<Output = Result<String, Diagnostic>>,
    ) -> Result<(), Diagnostic> {
        let start = Instant::now();
        let result = step.await;
        self.record(name, start, result)
    }

    fn record(
        &mut self,
        name: &'static str,
        start: Instant,
        result: Result<String, Diagnostic>,
    ) -> Result<(), Diagnostic> {
        let micros = u64::try_from(start.elapsed().as_micros()).unwrap_or(u64::MAX);
        let (observed, detail) = match &result {
            Ok(detail) => (true, detail.clone()),
            Err(why) => (false, why.to_string()),
        };
        if !self.terminal.json() {
            let mark = if observed { '✓' } else { '✗' };
            let took = duration(micros);
            self.terminal.result(&format!(" {mark} {name:<42}{took:>10}   {detail}"));
        }
        self.steps.push(StepData { name, observed, took_ms: micros as f64 / 1000.0, detail });
        result.map(drop)
    }

    fn finish(self) {
        let observed = self.steps.iter().filter(|step| step.observed).count();
        let took = self.start.elapsed();
        if self.terminal.json() {
            let took_ms = took.as_secs_f64() * 1000.0;
            self.terminal.data(&Report { steps: self.steps, observed, of: STEPS, took_ms });
        } else {
            self.terminal.result(&format!("{observed} of {STEPS} in {:.2} s", took.as_secs_f64()));
        }
    }
}
