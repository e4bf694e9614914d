//! Places boxes in layers from callers to servers, and routes lines between them (Sugiyama's method).

use std::fmt::Write;

pub(crate) const BOX_WIDTH: i32 = 168;
pub(crate) const BOX_HEIGHT: i32 = 44;
const LAYER_GAP: i32 = 80;
/// The vertical space of a box, and of a line that passes a layer.
const BOX_SLOT: i32 = BOX_HEIGHT + 20;
const PASSING_SLOT: i32 = 14;
const MARGIN: i32 = 26;
/// Further sweeps rarely remove a crossing.
const SWEEPS: usize = 6;

pub(super) struct Layout {
    pub(super) width: u32,
    pub(super) height: u32,
    /// The upper left corner of each box.
    pub(super) boxes: Vec<(i32, i32)>,
    pub(super) routes: Vec<Route>,
}

pub(super) struct Route {
    /// An SVG path from the caller to the server.
    pub(super) path: String,
    pub(super) middle: (i32, i32),
}

/// A box, or the place where a line passes a layer.
struct Vertex {
    layer: usize,
    slot: i32,
    /// Of its centre.
    y: i32,
    /// The vertices that it is joined to in the previous and in the next layer.
    neighbours: [Vec<usize>; 2],
}

/// Arranges `count` boxes. Each edge has the index of a caller and of a server.
pub(super) fn arrange(count: usize, edges: &[[usize; 2]]) -> Layout {
    let layers = layers_of(count, edges);
    let vertex = |layer, slot| Vertex { layer, slot, y: 0, neighbours: Default::default() };
    let mut vertices: Vec<Vertex> = layers.iter().map(|layer| vertex(*layer, BOX_SLOT)).collect();
    let mut chains = Vec::new();
    for edge in edges {
        let [left, right] = if layers[edge[0]] <= layers[edge[1]] { *edge } else { [edge[1], edge[0]] };
        let mut chain = vec![left];
        for layer in layers[left] + 1..layers[right] {
            chain.push(vertices.len());
            vertices.push(vertex(layer, PASSING_SLOT));
        }
        chain.extend((left != right).then_some(right));
        for pair in chain.windows(2) {
            vertices[pair[0]].neighbours[1].push(pair[1]);
            vertices[pair[1]].neighbours[0].push(pair[0]);
        }
        chains.push(chain);
    }
    let depth = layers.iter().max().map_or(0, |last| last + 1);
    for sweep in 0..=SWEEPS {
        for step in 0..depth {
            let side = sweep % 2;
            place(&mut vertices, if side == 0 { step } else { depth - 1 - step }, side);
        }
    }
    let top = vertices.iter().map(|vertex| vertex.y - vertex.slot / 2).min().unwrap_or_default();
    vertices.iter_mut().for_each(|vertex| vertex.y += MARGIN - top);
    let bottom = vertices.iter().map(|vertex| vertex.y + vertex.slot / 2).max().unwrap_or_default();
    Layout {
        width: (x_of(depth) - LAYER_GAP + MARGIN).unsigned_abs(),
        height: (bottom + MARGIN / 2).unsigned_abs(),
        boxes: vertices[..count]
            .iter()
            .map(|vertex| (x_of(vertex.layer), vertex.y - BOX_HEIGHT / 2))
            .collect(),
        routes: edges
            .iter()
            .zip(&chains)
            .map(|(edge, chain)| route(&vertices, chain, chain[0] != edge[0]))
            .collect(),
    }
}

fn x_of(layer: usize) -> i32 {
    MARGIN + i32::try_from(layer).unwrap_or_default() * (BOX_WIDTH + LAYER_GAP)
}

/// Returns the layer of each box: after all its callers, except for those that close a cycle.
fn layers_of(count: usize, edges: &[[usize; 2]]) -> Vec<usize> {
    let mut layers: Vec<Option<usize>> = vec![None; count];
    let others = || edges.iter().filter(|[from, to]| from != to);
    let mut order = Vec::new();
    while let Some(next) = (0..count)
        .filter(|one| layers[*one].is_none())
        .min_by_key(|one| others().filter(|[from, to]| to == one && layers[*from].is_none()).count())
    {
        let neighbours =
            others().filter(|edge| edge.contains(&next)).filter_map(|[from, to]| layers[from + to - next]);
        layers[next] = Some(neighbours.max().map_or(0, |last| last + 1));
        order.push(next);
    }
    let mut layers: Vec<usize> = layers.into_iter().flatten().collect();
    // A box without callers stands directly before its first server.
    for one in order.into_iter().filter(|one| others().all(|[_, to]| to != one)) {
        let first = others().filter(|[from, _]| *from == one).map(|[_, to]| layers[*to]).min();
        layers[one] = first.map_or(0, |first| first.saturating_sub(1));
    }
    layers
}

/// Moves each vertex of a layer to the mean height of its neighbours on one side, as far as there is room.
fn place(vertices: &mut [Vertex], layer: usize, side: usize) {
    let wanted = |vertex: &Vertex| {
        let all =
            [side, 1 - side].into_iter().map(|side| &vertex.neighbours[side]).find(|all| !all.is_empty());
        all.map_or(vertex.y, |all| {
            all.iter().map(|other| vertices[*other].y).sum::<i32>() / i32::try_from(all.len()).unwrap_or(1)
        })
    };
    let of_layer = vertices.iter().enumerate().filter(|(_, vertex)| vertex.layer == layer);
    let mut order: Vec<(i32, i32, usize)> =
        of_layer.map(|(index, vertex)| (wanted(vertex), vertex.y, index)).collect();
    order.sort_unstable();
    // Vertices that would overlap form a block, which is centred on their wishes: (sum of wished tops, number, height).
    let mut blocks: Vec<(i32, i32, i32)> = Vec::new();
    for (wanted, _, index) in &order {
        let slot = vertices[*index].slot;
        let mut block = (wanted - slot / 2, 1, slot);
        while let Some((sum, number, height)) =
            blocks.pop_if(|(sum, number, height)| *sum / *number + *height > block.0 / block.1)
        {
            block = (sum + block.0 - height * block.1, number + block.1, height + block.2);
        }
        blocks.push(block);
    }
    let mut order = order.into_iter();
    for (sum, number, _) in blocks {
        let mut top = sum / number;
        for (_, (_, _, index)) in (0..number).zip(&mut order) {
            vertices[index].y = top + vertices[index].slot / 2;
            top += vertices[index].slot;
        }
    }
}

/// Returns the line along `chain`, which runs from left to right. A line that runs back lies a little lower.
fn route(vertices: &[Vertex], chain: &[usize], is_back: bool) -> Route {
    if let [only] = chain {
        let (x, y) = (x_of(vertices[*only].layer) + BOX_WIDTH - 44, vertices[*only].y - BOX_HEIGHT / 2);
        return Route { path: format!("M{x} {y}c0 -22 28 -22 28 0"), middle: (x + 14, y - 16) };
    }
    let y_of = |vertex: &Vertex| vertex.y + if is_back && vertex.slot == BOX_SLOT { 12 } else { 0 };
    let gap = |pair: &[usize]| {
        let [left, right] = [&vertices[pair[0]], &vertices[pair[1]]];
        [(x_of(left.layer) + BOX_WIDTH, y_of(left)), (x_of(right.layer), y_of(right))]
    };
    let mut points: Vec<(i32, i32)> = chain.windows(2).flat_map(gap).collect();
    if is_back {
        points.reverse();
    }
    let mut path = String::new();
    let mut middle = (0, 0);
    for &[(x0, y0), (x1, y1)] in points.as_chunks().0 {
        let between = (x0 + x1) / 2;
        let command = if path.is_empty() { 'M' } else { 'L' };
        let _ = write!(path, "{command}{x0} {y0}C{between} {y0} {between} {y1} {x1} {y1}");
        middle = (between, (y0 + y1) / 2);
    }
    Route { path, middle }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boxes_of_any_graph_lie_inside_and_apart_and_callers_stand_left() {
        let mut seed = 7_usize;
        let mut next = |below: usize| {
            seed = seed.wrapping_mul(1_103_515_245).wrapping_add(12_345) % (1 << 31);
            (seed >> 8) % below
        };
        for round in 0..60 {
            let count = 1 + next(30);
            let mut edges: Vec<[usize; 2]> = (0..2 * count).map(|_| [next(count), next(count)]).collect();
            let has_cycles = round % 2 == 0;
            edges.retain(|[from, to]| has_cycles || from < to);
            let Layout { width, height, boxes, routes } = arrange(count, &edges);
            assert!(routes.len() == edges.len() && routes.iter().all(|route| route.path.starts_with('M')));
            assert!(has_cycles || edges.iter().all(|[from, to]| boxes[*from].0 < boxes[*to].0), "{edges:?}");
            for (index, (x, y)) in boxes.iter().enumerate() {
                assert!(
                    *x >= 0
                        && *y >= 0
                        && (x + BOX_WIDTH).unsigned_abs() <= width
                        && (y + BOX_HEIGHT).unsigned_abs() <= height
                );
                assert!(
                    boxes[..index].iter().all(|other| other.0 != *x || (other.1 - y).abs() >= BOX_HEIGHT),
                    "{edges:?}"
                );
            }
        }
    }
}
