//! State, planner and agents together.

mod array_pools;
mod devices;
mod endings;
mod follows;
mod machines;
mod moves;
mod order;
mod places;
mod pools;
mod room;
mod shutdown;
mod simulation;
mod state;
mod storage;
mod traffic;
mod uplinks;
