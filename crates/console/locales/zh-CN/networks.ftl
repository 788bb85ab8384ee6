# Model-written translation of ../en/networks.ftl.

