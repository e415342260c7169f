//! The limits of a deployment's strategy.

use super::check;
use crate::{
    Rejection, Strategy, WaveClusters,
    limits::{
        PROGRESS_DEADLINE_MAX_MS, PROGRESS_DEADLINE_MIN_MS, SELECTOR_MAX, SOAK_MAX_MS, WAVES_MAX,
    },
    rejection::Code,
};

pub(super) fn check_strategy(strategy: &Strategy) -> Result<(), Rejection> {
    let field = "spec.strategy";
    let most = u64::from(u32::MAX);
    check::range(strategy.max_unavailable.into(), 1, most, &format!("{field}.max_unavailable"))?;
    check::range((*strategy.max_surge).into(), 0, u16::MAX.into(), &format!("{field}.max_surge"))?;
    let (min, max) = (PROGRESS_DEADLINE_MIN_MS, PROGRESS_DEADLINE_MAX_MS);
    if !(min..=max).contains(&strategy.progress_deadline()) {
        let (seconds, hours) = (min / 1_000, max / 3_600_000);
        return Err(Code::Range
            .reject(format!("the progress deadline must be between {seconds}s and {hours}h"))
            .at(format!("{field}.progress_deadline_ms"))
            .with("min", min)
            .with("max", max));
    }
    if strategy.waves.len() > WAVES_MAX {
        return Err(check::too_many(&format!("{field}.waves"), strategy.waves.len(), WAVES_MAX));
    }
    for (position, wave) in strategy.waves.iter().enumerate() {
        let at = format!("{field}.waves[{position}]");
        check::range(wave.soak_ms, 0, SOAK_MAX_MS, &format!("{at}.soak_ms"))?;
        match &wave.clusters {
            WaveClusters::Count(count) => {
                check::range((*count).into(), 1, most, &format!("{at}.count"))?;
            }
            WaveClusters::Percent(percent) => {
                check::range((*percent).into(), 1, 100, &format!("{at}.percent"))?;
            }
            WaveClusters::Canary(_) => {}
            WaveClusters::Selector(labels) => {
                check::labels(labels, &format!("{at}.selector"), SELECTOR_MAX)?;
            }
        }
    }
    Ok(())
}
