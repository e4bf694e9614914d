//! The README's chart: what three other proxies need, as multiples of what Certus needs.

use super::cells_of;
use crate::common::Failure;

/// The title of each panel, and its rows in the manual.
const PANELS: [(&str, &str); 4] = [
    ("CPU for a full handshake", "full handshake"),
    ("CPU for bulk data, both ends", "bulk on `tcp`"),
    ("CPU for a small request, both ends", "small request on `tcp`"),
    ("Memory for an idle connection", "memory of an idle connection on `tcp`"),
];
const PEERS: [&str; 3] = ["nginx", "HAProxy", "Envoy"];
/// The longest bar of a panel, in pixels.
const BAR_MAX: f64 = 170.0;

/// Returns the chart as SVG.
pub(super) fn draw(manual: &str) -> Result<String, Failure> {
    let mut svg = "<svg xmlns='http://www.w3.org/2000/svg' width='680' height='228' viewBox='0 0 680 228' \
                   font-family='sans-serif' font-size='13'>\n<rect width='680' height='228' fill='#fff'/>\n"
        .to_owned();
    for (number, (title, what)) in PANELS.into_iter().enumerate() {
        let row = |peer| cells_of(manual, &format!("{what}, over {peer}"));
        let mut bars = vec![("Certus", 1.0, row(PEERS[0])?.1.to_owned(), "#1b6ec2")];
        for peer in PEERS {
            let multiple = row(peer)?.0.parse::<f64>()?.recip();
            if !multiple.is_finite() {
                return Err(format!("the figure of '{what}, over {peer}' cannot be drawn").into());
            }
            bars.push((peer, multiple, format!("{multiple:.1}×"), "#b4bac2"));
        }
        let longest = bars.iter().map(|bar| bar.1).fold(0.0, f64::max);
        svg += &format!("<g transform='translate({} {})'>\n", 10 + number % 2 * 335, 22 + number / 2 * 112);
        svg += &format!("<text font-weight='bold'>{title}</text>\n");
        for (base, (name, multiple, label, colour)) in (21..).step_by(19).zip(bars) {
            let end = 66.0 + multiple / longest * BAR_MAX;
            svg += &format!(
                "<text y='{base}'>{name}</text><path d='M66 {}H{end:.0}v14H66' fill='{colour}'/>\
                 <text x='{:.0}' y='{base}'>{label}</text>\n",
                base - 12,
                end + 6.0
            );
        }
        svg += "</g>\n";
    }
    Ok(svg + "</svg>\n")
}
