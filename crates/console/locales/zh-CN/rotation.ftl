# Model-written translation of ../en/rotation.ftl.

