# Model-written translation of ../en/keys.ftl.

