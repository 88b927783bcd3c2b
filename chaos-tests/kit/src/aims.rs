//! Aims: bounds on time, memory and instructions.
//!
//! Such figures depend on the machine and on the build, so a missed aim fails no test. `make measure` runs the tests that
//! have aims with an optimized build, and lists the lines that they print here.

use std::fmt::{Debug, Display};

/// Prints whether a figure is at most its aim. `what` names the figure, with its unit unless the value shows that.
pub fn aim_at_most<T: Copy + PartialOrd + Debug>(what: impl Display, figure: T, aim: T) {
    report(
        figure <= aim,
        &format!("{what}: {figure:.2?}, at most {aim:.2?}"),
    );
}

/// Prints whether a figure is at least its aim. `what` names the figure, with its unit unless the value shows that.
pub fn aim_at_least<T: Copy + PartialOrd + Debug>(what: impl Display, figure: T, aim: T) {
    report(
        figure >= aim,
        &format!("{what}: {figure:.2?}, at least {aim:.2?}"),
    );
}

#[expect(clippy::print_stdout, reason = "the line is the result")]
fn report(is_met: bool, text: &str) {
    let verdict = if is_met { "met" } else { "MISSED" };
    println!("aim {verdict}: {text}");
}
