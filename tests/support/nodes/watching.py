"""What a test looks at again and again while something else goes on."""

import threading


class Watching:
    """Calls ``look`` every ``every_s`` seconds, in a thread of its own, as long as the ``with`` lasts."""

    every_s = 1.0

    def __init__(self):
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._over.set()
        self._thread.join()

    def look(self):
        raise NotImplementedError

    def _run(self):
        while not self._over.wait(self.every_s):
            self.look()
