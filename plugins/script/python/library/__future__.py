"""MicroPython never evaluates annotations, so importing this feature changes nothing."""

annotations = True
