//! `trireme chaos doctor`: reports which scenarios this machine can run.

use anyhow::Result;
use harness::Capability;
use platform::{Disk, OsDisk, OsRng, RngSource};
use rand::Rng;

use super::session;
use crate::scenario::{BUILTIN_SCENARIOS, Scenario};

pub(super) fn doctor() -> Result<()> {
    let number: u32 = OsRng.rng("doctor").random();
    let dir = std::env::temp_dir().join(format!("trireme-doctor-{number:08x}"));
    let runtime = session::runtime()?;
    let mut missing = Vec::new();
    for need in Capability::ALL {
        let dir = dir.join(format!("{need:?}"));
        OsDisk.create_dir_all(&dir)?;
        match runtime.block_on(need.probe(&dir)) {
            Ok(()) => outln!("yes  {need}"),
            Err(error) => {
                outln!("no   {need}\n     {}", format!("{error:#}").replace('\n', "\n     "));
                missing.push(need);
            }
        }
    }
    OsDisk.remove_dir_all(&dir)?;
    outln!();
    for shipped in BUILTIN_SCENARIOS {
        let unmet: Vec<_> = Scenario::parse(shipped.text, shipped.name)?
            .needs()
            .into_iter()
            .filter(|need| missing.contains(need))
            .collect();
        match unmet.first() {
            None => outln!("can run     {}", shipped.name),
            Some(need) => outln!("cannot run  {}: it needs {need}", shipped.name),
        }
    }
    Ok(())
}
