//! Goal: the files under a placement rule are stored in its pool, through every interface and every change of the disks.

mod borders;
mod disks;
mod fixture;
mod moves;
