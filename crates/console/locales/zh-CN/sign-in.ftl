# Model-written translation of ../en/sign-in.ftl.

