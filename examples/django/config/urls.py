from django.contrib import admin
from django.urls import path

from documents import views

urlpatterns = [
    path("", views.index, name="index"),
    path("documents/<int:pk>", views.download, name="download"),
    path("health", views.health),
    path("admin/", admin.site.urls),
]
