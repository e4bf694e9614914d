//! A result for the manual. It is printed as a row of Markdown, which the benchmark `table` collects.

/// One row.
#[must_use]
pub(crate) struct Figure {
    what: String,
    value: f64,
    unit: &'static str,
    aim: String,
    is_missed: bool,
    absolute: String,
}

impl Figure {
    pub(crate) fn new(what: impl Into<String>, value: f64, unit: &'static str) -> Figure {
        Figure {
            what: what.into(),
            value,
            unit,
            aim: String::new(),
            is_missed: false,
            absolute: String::new(),
        }
    }

    pub(crate) fn ratio(what: impl Into<String>, value: f64) -> Figure {
        Figure::new(what, value, "")
    }

    pub(crate) fn at_most(self, aim: impl Into<Option<f64>>) -> Figure {
        let Some(aim) = aim.into() else { return self };
        Figure { aim: format!("≤ {aim} {}", self.unit), is_missed: self.shown() > aim, ..self }
    }

    pub(crate) fn at_least(self, aim: f64) -> Figure {
        Figure { aim: format!("≥ {aim} {}", self.unit), is_missed: self.shown() < aim, ..self }
    }

    /// Returns the value as it is printed.
    fn shown(&self) -> f64 {
        rounded(self.value, "").parse().unwrap_or(self.value)
    }

    /// Adds the absolute value of Certus to a ratio.
    pub(crate) fn being(self, value: f64, unit: &str) -> Figure {
        Figure { absolute: rounded(value, unit), ..self }
    }

    pub(crate) fn print(self) {
        let Figure { what, value, unit, aim, is_missed, absolute } = self;
        let bold = if is_missed { "**" } else { "" };
        // A baseline that is not installed gives no number.
        if value.is_finite() {
            println!("| {what} | {} | {bold}{}{bold} | {absolute} |", aim.trim_end(), rounded(value, unit));
        }
    }
}

fn rounded(value: f64, unit: &str) -> String {
    let decimals = match value.abs() {
        0.0 | 100.0.. => 0,
        10.0.. => 1,
        _ => 2,
    };
    format!("{value:.decimals$} {unit}").trim_end().to_owned()
}
