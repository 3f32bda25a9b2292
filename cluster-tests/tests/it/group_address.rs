//! `groupAddress`: topic routes show one address, while cluster views keep the nodes.
