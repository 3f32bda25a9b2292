//! Drives the Rust SDK with JSON commands; see the README of the gRPC conformance tests.

mod commands;
mod program;

use std::sync::Arc;

use anyhow::Result;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::commands::Command;
use crate::program::Program;

#[tokio::main]
async fn main() -> Result<()> {
    let program = Arc::new(Program::default());
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        tokio::spawn(reply(Arc::clone(&program), serde_json::from_str(&line)?));
    }
    Ok(())
}

async fn reply(program: Arc<Program>, command: Command) {
    // The SDK panics on some connection errors, so the operation gets a task of its own.
    let outcome = tokio::spawn(async move { program.execute(command.operation).await }).await;
    let mut reply: Value = match outcome {
        Ok(Ok(reply)) => reply,
        Ok(Err(error)) => json!({ "error": format!("{error:#}") }),
        Err(panic) => json!({ "error": panic.to_string() }),
    };
    reply["id"] = command.id.into();
    println!("{reply}");
}
